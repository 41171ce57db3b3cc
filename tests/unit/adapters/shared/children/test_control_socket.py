"""Tests a helper process's side of its control socket, whose protocol is the same in all versions."""

import contextlib
import json
import os
import socket
import stat
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.shared.children import control_socket
from adapters.shared.children.control_socket import CLIENTS_MAX, LEAVING, SERVE, SERVING, ControlSocket, Setup
from tests.support.timeouts import UNIT_TIMEOUT_S


class Helper:
    """A control socket with one listener to hand over."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self.listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        self.control = ControlSocket(
            Setup(str(directory / "proxy"), "digest", alone_s=60), lambda: {"api": self.listener}
        )
        self.path = directory / f"proxy-{os.getpid()}.sock"

    def connect(self) -> socket.socket:
        client = self._stack.enter_context(socket.socket(socket.AF_UNIX))
        client.connect(str(self.path))
        client.settimeout(UNIT_TIMEOUT_S)
        assert list(self.control.handle()) == []
        return client


@pytest.fixture
def helper(tmp_path: Path) -> Iterator[Helper]:
    with contextlib.ExitStack() as stack:
        yield Helper(tmp_path, stack)


def test_socket_is_private(helper: Helper) -> None:
    assert stat.filemode(helper.path.stat().st_mode) == "srw-------"


@pytest.mark.parametrize(("state", "names"), [(SERVING, ["api"]), (LEAVING, [])])
def test_greeting_hands_over_the_listeners_unless_the_process_is_draining(
    helper: Helper, state: str, names: list[str]
) -> None:
    helper.control.state = state
    line, fds, *_ = socket.recv_fds(helper.connect(), 999, 9)
    assert json.loads(line) == {"identity": "digest", "state": state, "sockets": names}
    assert [os.path.sameopenfile(fd, helper.listener.fileno()) for fd in fds] == [True] * len(names)
    for fd in fds:
        os.close(fd)


def test_bytes_after_serve_are_left_for_the_next_protocol(helper: Helper) -> None:
    helper.connect().send(b"serve\nmore\n")
    ((command, connection),) = helper.control.handle()
    with connection:
        assert (command, connection.recv(99)) == (SERVE, b"more\n")


def test_client_beyond_the_limit_is_disconnected_without_a_greeting(helper: Helper) -> None:
    assert [helper.connect().recv(1) for _ in range(CLIENTS_MAX + 1)] == [*[b"{"] * CLIENTS_MAX, b""]


def test_time_without_an_agent_starts_again_whenever_one_connects(
    helper: Helper, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_abandoned_at(now_s: float, *, has_agent: bool = False) -> bool:
        monkeypatch.setattr(control_socket, "time", SimpleNamespace(monotonic=lambda: now_s))
        return helper.control.is_abandoned(has_agent=has_agent)

    assert is_abandoned_at(0), "a process that does not serve yet is not needed without its agent"
    helper.control.state = SERVING
    assert not is_abandoned_at(0)
    assert not is_abandoned_at(59, has_agent=True)
    assert [is_abandoned_at(now_s) for now_s in (100, 159, 160)] == [False, False, True]
