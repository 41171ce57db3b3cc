"""Tests that `weave stop` warns about containers that depend on the Docker plugin."""

from __future__ import annotations

import socket
import threading
from pathlib import Path

import pytest

from adapters.command import lifecycle
from adapters.command.docker_queries import containers_on

ID = "0123456789ab" + "c" * 52


def serve_once(path: Path, body: str) -> threading.Thread:
    """Answer one request like the Docker daemon."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()

    def serve() -> None:
        connection, _ = listener.accept()
        request = connection.recv(65_536)
        assert request.startswith(b"GET /networks/weave ")
        connection.sendall(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        connection.close()
        listener.close()

    thread = threading.Thread(target=serve)
    thread.start()
    return thread


def test_stop_warns_about_containers_that_depend_on_the_plugin(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "d.sock"
    thread = serve_once(path, f'{{"Name": "weave", "Containers": {{"{ID}": {{}}}}}}')
    lifecycle._warn_of_attached(["--name=::1", "--plugin", f"--docker-api=unix://{path}"])
    thread.join()
    stderr = capsys.readouterr().err
    assert stderr.startswith(
        'WARNING: the following containers are still attached to network "weave":\n  0123456789ab\n'
    )
    lifecycle._warn_of_attached(["--name=::1", "--plugin=false", f"--docker-api=unix://{path}"])
    assert capsys.readouterr().err == "", "there is no warning if the plugin is disabled"


def test_unreachable_docker_daemon_yields_no_attached_containers(tmp_path: Path) -> None:
    assert containers_on(f"unix://{tmp_path}/none", "weave") == ()
