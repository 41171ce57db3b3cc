"""Tests that an agent waits for `weave import`, and starts only with its consent."""

import socket
from pathlib import Path

import pytest

from adapters.shared.weave_net.handover import PROCEED, SOCKET, await_turn


@pytest.mark.parametrize(("message", "may_start"), [(PROCEED, True), (b"", False), (b"0", False)])
def test_agent_preloads_and_then_follows_the_command(tmp_path: Path, message: bytes, may_start: bool) -> None:
    def respond() -> None:
        with command.accept()[0] as connection:
            connection.sendall(message)

    with socket.create_server(str(tmp_path / SOCKET), family=socket.AF_UNIX) as command:
        assert await_turn(tmp_path, preload=respond) == may_start


def test_socket_of_an_earlier_import_does_not_delay_the_agent(tmp_path: Path) -> None:
    socket.create_server(str(tmp_path / SOCKET), family=socket.AF_UNIX).close()
    assert await_turn(tmp_path, preload=lambda: pytest.fail("nothing is imported"))
