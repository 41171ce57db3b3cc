"""Tests that the agent runs without its Docker proxy and plugin processes, and that a launch reports a late one."""

import asyncio
from pathlib import Path

import pytest

from adapters.agent import main
from adapters.agent.children.docker_process import DockerProcess, Sockets
from adapters.agent.children.handover import PLUGIN, PersistentProcess, find_processes
from tests.support.problems import problem_text
from tests.unit.adapters.agent.children.docker_launch import LIMIT_S, Launch
from tests.unit.adapters.shared.failing_jobs import until


def test_slow_proxy_and_plugin_are_reported_as_not_ready_and_become_ready_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(main, "READY_TIMEOUT_S", 0.0)

    async def scenario() -> None:
        async with asyncio.timeout(LIMIT_S):
            launch = Launch(tmp_path, "--proxy", "--plugin")
            components = "the Docker proxy and the Docker plugin"
            assert await launch.start() == f"ok\nnot ready yet: {components}; requests will wait"
            assert (tmp_path / "run/weave.sock").is_socket(), "clients can already connect and wait"
            while not launch.log.getvalue().endswith(": ready\n"):
                await asyncio.sleep(0.02)
            await launch.close(is_final=True)

    asyncio.run(scenario())
    assert not (tmp_path / "run/weave.sock").exists()


def test_agent_without_docker_helpers_stops_those_of_the_previous_agent(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with asyncio.timeout(LIMIT_S):
            first = Launch(tmp_path, "--proxy", "--plugin=false")
            assert await first.start() == "ok"
            await first.close(is_final=False)
            second = Launch(tmp_path, "--proxy=false", "--plugin=false", "--docker-api=")
            assert await second.start() == "ok"
            assert not await asyncio.to_thread(find_processes, tmp_path / "run")
            await second.close(is_final=True)

    asyncio.run(scenario())


def test_process_that_keeps_exiting_raises_an_alarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class WithoutSockets(DockerProcess):
        def open_sockets(self, inherited: Sockets) -> Sockets:
            return {}

    async def scenario() -> None:
        part = WithoutSockets(PersistentProcess(PLUGIN, ("/bin/false",), tmp_path, alone_s=1), "the plugin", print)
        await part.start()
        assert not problem_text(part)
        await until(lambda: problem_text(part))
        assert problem_text(part).startswith("the plugin is down")
        await part.close(is_final=True)

    monkeypatch.setattr("adapters.agent.children.supervisor.RESTART_S", 0.01)
    asyncio.run(scenario())
