"""The watchers of Docker's and Kubernetes' events survive data that they do not expect, and lose no change."""

import asyncio
from collections.abc import AsyncIterator, Coroutine

import pytest

from adapters.agent.kubernetes import watcher
from adapters.agent.kubernetes.api_client import Json
from adapters.shared import jobs
from adapters.shared.docker import events
from adapters.shared.docker.client import DockerEvent
from adapters.shared.jobs import JobFailures
from tests.support.problems import problem_text
from tests.support.timeouts import UNIT_TIMEOUT_S


def alarm_after(watch: Coroutine[None, None, None], is_done: asyncio.Event) -> str:
    """Run a watcher until an event is set, and return the alarm."""

    async def main() -> str:
        failures = JobFailures(print)
        asyncio.get_running_loop().set_exception_handler(failures.handle)
        running = asyncio.create_task(watch)
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            await is_done.wait()
        assert not running.done()
        return problem_text(failures)

    return asyncio.run(main())


class Server:
    """Docker or an API server, which sends one event on each stream."""

    address = "tcp://127.0.0.1:2375"

    async def events(self, *_: object) -> AsyncIterator[DockerEvent]:
        yield DockerEvent("container", "start", "ab" * 32, {})
        await asyncio.Event().wait()

    async def items(self, *_: object) -> tuple[list[Json], str]:
        return [], "5"

    async def watch(self, *_: object) -> AsyncIterator[tuple[str, Json]]:
        yield "ADDED", {"metadata": {"resourceVersion": "5"}}
        await asyncio.Event().wait()


def test_docker_watcher_retries_an_event_and_a_job_that_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "RETRY_MIN_S", 0.001)
    monkeypatch.setattr(events, "RETRY_FIRST_S", 0.001)
    event_errors, job_errors, is_done = [KeyError("Actor")], [TypeError("null")], asyncio.Event()

    class Watch(events.EventWatcher):
        async def look(self) -> None:
            pass

        def on_event(self, event: DockerEvent) -> None:
            if event_errors:
                raise event_errors.pop()
            self.begin(self.attach, event.identity)

        async def attach(self, _: str) -> None:
            if job_errors:
                raise job_errors.pop()
            is_done.set()

    alarm = alarm_after(Watch(Server(), print).run(), is_done)
    assert "KeyError" in alarm
    assert "TypeError" in alarm


def test_kubernetes_watcher_lists_again_after_a_change_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "RETRY_S", 0.001)
    lists, is_done = list[object](), asyncio.Event()

    def listed(items: object, _version: int) -> None:
        lists.append(items)
        if len(lists) == 2:
            is_done.set()

    pods = watcher.Watcher(Server(), "/pods", "", listed=listed, changed=lambda *_: {}["spec"], on_error=print)
    assert "watching /pods failed unexpectedly: KeyError" in alarm_after(pods.run(), is_done)
