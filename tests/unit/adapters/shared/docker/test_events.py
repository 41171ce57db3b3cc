"""Tests that the Docker event watcher reconnects when the stream ends, and retries failed work promptly."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from adapters.shared.docker import daemon_wait
from adapters.shared.docker import events as module
from adapters.shared.docker.client import DockerError, DockerEvent
from adapters.shared.docker.events import EventWatcher

ID = "ab" * 32


class Daemon:
    """A fake daemon that sends one event on each stream and then closes it."""

    address = "tcp://127.0.0.1:2375"

    def __init__(self) -> None:
        self.subscriptions: list[tuple[tuple[str, ...], tuple[str, ...]]] = []

    async def events(self, kinds: tuple[str, ...], actions: tuple[str, ...]) -> AsyncIterator[DockerEvent]:
        self.subscriptions.append((kinds, actions))
        yield DockerEvent("container", "start", ID, {})


class Watcher(EventWatcher):
    ACTIONS = ("start",)

    def __init__(self, daemon: Any) -> None:
        self.notes: list[str] = []
        self.seen: list[str] = []
        self.failures = 0
        super().__init__(daemon, lambda _, text: self.notes.append(text))

    async def look(self) -> None:
        self.seen.append("look")

    def on_event(self, event: DockerEvent) -> None:
        self.seen.append(event.action)

    async def work(self, container: str) -> None:
        if self.failures:
            self.failures -= 1
            raise DockerError(0, "no answer")
        self.seen.append(container)


def test_watcher_reconnects_and_resyncs_when_the_event_stream_closes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(daemon_wait, "FIRST_S", 0.0)

    async def scenario() -> None:
        daemon = Daemon()
        watcher = Watcher(daemon)
        running = asyncio.ensure_future(watcher.run())
        async with asyncio.timeout(10):
            while len(daemon.subscriptions) < 3:
                await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])
        assert watcher.seen[:4] == ["look", "start", "look", "start"]
        assert daemon.subscriptions[0] == (("container",), ("start",))
        assert watcher.notes[0] == "Docker is unreachable, will retry: event stream closed"

    asyncio.run(scenario())


def test_new_event_retries_failed_work_without_waiting_for_the_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RETRY_FIRST_S", 1000.0)

    async def scenario() -> None:
        watcher = Watcher(Daemon())
        watcher.failures = 1
        watcher.begin(watcher.work, ID)
        while not watcher.notes:
            await asyncio.sleep(0)
        watcher.begin(watcher.work, ID)
        async with asyncio.timeout(10):
            await watcher.settle()
        assert watcher.seen == [ID]

    asyncio.run(scenario())
