"""Tests that the process supervisor keeps retrying when a process cannot be started, or cannot be killed."""

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.children import supervisor
from adapters.agent.children.supervisor import Supervisor
from tests.support.timeouts import UNIT_TIMEOUT_S


class Process:
    """A fake `PersistentProcess` that has exited."""

    control_socket, pid = Path(), None

    def kill(self) -> None:
        pass

    def reap(self) -> int:
        return 1


def test_failure_to_spawn_a_helper_is_logged_and_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "RESTART_S", 0.0)
    errors: list[Exception] = [OSError(12, "no memory"), RuntimeError("can't start new thread")]
    log: list[str] = []

    def connect() -> socket.socket:
        if errors:
            raise errors.pop(0)
        return socket.socket(socket.AF_UNIX)

    async def run() -> None:
        is_followed = asyncio.Event()

        async def follow(_: socket.socket) -> str:
            is_followed.set()
            await asyncio.sleep(3600)
            return ""

        process: Any = Process()  # a fake
        process_supervisor = Supervisor(
            process, "proxy", lambda _, text: log.append(text), connect=connect, follow=follow
        )
        process_supervisor.start()
        await asyncio.wait_for(is_followed.wait(), 20)
        await process_supervisor.close(is_final=False)

    asyncio.run(run())
    assert log == [
        "proxy: cannot start the process: no memory",
        "proxy: cannot start the process: can't start new thread",
    ]


def test_hung_helper_that_survives_the_kill_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "wait_for_hang", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(supervisor, "RESTART_S", 3600.0)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)

    async def follow(connection: socket.socket) -> str:
        await asyncio.get_running_loop().sock_recv(connection, 1)
        return "its process has exited"

    async def run() -> str:
        log: asyncio.Queue[str] = asyncio.Queue()
        process: Any = Process()  # a fake
        process_supervisor = Supervisor(
            process, "proxy", lambda _, text: log.put_nowait(text), connect=ours.dup, follow=follow
        )
        process_supervisor.start()
        try:
            return await asyncio.wait_for(log.get(), UNIT_TIMEOUT_S)
        finally:
            await process_supervisor.close(is_final=False)

    with ours, theirs:
        assert asyncio.run(run()) == "proxy: its process stopped responding (status 1); restarting it"
