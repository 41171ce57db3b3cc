"""Tests that a launch fails if Docker's TLS settings do not match the proxy's, but not if Docker is down."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.command.launch.docker_tls import check_tls
from adapters.shared.command_line import Failure
from adapters.shared.options.docker_proxy import ProxyOptions
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS


def options_for(sock: socket.socket) -> ProxyOptions:
    return replace(OPTIONS, docker=f"tcp://127.0.0.1:{sock.getsockname()[1]}", listen=("unix:///proxy",))


@contextmanager
def daemon(status: str) -> Iterator[ProxyOptions]:
    """Respond to one request in plain text."""

    def serve() -> None:
        with listener.accept()[0] as connection:
            connection.recv(65_536)
            connection.sendall(f"HTTP/1.0 {status}\r\n\r\n".encode())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(UNIT_TIMEOUT_S)
        thread = threading.Thread(target=serve)
        thread.start()
        yield options_for(listener)
        thread.join()


def test_plain_daemon_is_accepted_and_one_that_expects_tls_is_not() -> None:
    with daemon("200 OK") as options:
        check_tls(options)
    # Go's TLS server responds like this to plain HTTP.
    with daemon("400 Bad Request") as options, pytest.raises(Failure, match="requires TLS; set DOCKER_TLS_VERIFY"):
        check_tls(options)


def test_daemon_that_is_down_fails_a_launch_only_if_the_certificates_are_missing(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        check_tls(options_for(closed))
        missing = str(tmp_path / "missing.pem")
        with pytest.raises(Failure, match=r"cannot load .*missing\.pem"):
            check_tls(replace(options_for(closed), docker_tls=(missing, missing, missing), docker_tls_verify=True))
