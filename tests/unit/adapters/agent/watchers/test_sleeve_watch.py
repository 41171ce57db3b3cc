"""Tests how the events and the crashes of the sleeve process reach the state machine."""

import socket

import pytest

from adapters.agent.watchers.sleeve_watch import SleeveWatch
from core.events import Event, KernelChanged, PathDown
from core.kernel.scope import HOST_SCOPE
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.watching import Watcher

DOWN = PathDown("session", "sleeve", "no reply")


class FakeSleeve:
    """Reads an event for each `e` on its socket, and dies for each `x`."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection, self.fileno = connection, connection.fileno
        self.is_final, self.deaths, self.problem = False, 0, "killed by signal 9"

    def read(self) -> list[Event]:
        message = self._connection.recv(1)
        self.deaths += message == b"x"
        return [DOWN] if message == b"e" else []


@pytest.mark.parametrize("is_final", [False, True])
def test_each_crash_is_logged_once_and_makes_the_kernel_be_read_again(is_final: bool) -> None:
    async def test() -> None:
        sleeve, watcher, log = FakeSleeve(agent), Watcher(), list[str]()
        part = SleeveWatch(sleeve, watcher.report, lambda _, text: log.append(text))
        await part.start()
        process.send(b"exe")
        await watcher.next(PathDown, 2)
        await part.close(is_final=is_final)
        assert watcher.events == [DOWN, KernelChanged(HOST_SCOPE), DOWN]
        assert log == ["the sleeve process died and is being restarted: killed by signal 9"]
        assert sleeve.is_final == is_final, "the process outlives an agent that is only restarted"

    agent, process = socket.socketpair()
    with agent, process:
        run(test)
