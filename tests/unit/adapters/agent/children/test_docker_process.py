"""Tests that the agent runs without its Docker proxy and plugin processes, and that a launch reports a late one."""

from __future__ import annotations

import asyncio
import io
import socket
from pathlib import Path

import pytest

from adapters.agent import main
from adapters.agent.children.docker_plugin import docker_plugin
from adapters.agent.children.docker_proxy import docker_proxy
from adapters.agent.children.handover import find_processes
from adapters.shared.log import Log
from adapters.shared.options.settings import parse

LIMIT_S = 30.0


class Launch:
    """Starts and stops the Docker helper processes as a launch does."""

    def __init__(self, directory: Path, *args: str) -> None:
        env = {"WEAVE_RUNTIME_DIR": str(directory / "run"), "WEAVE_DATA_DIR": str(directory / "data")}
        (directory / "run").mkdir(exist_ok=True)
        common_args = (
            "--docker-api",
            f"unix://{directory}/docker.sock",
            "--plugin-socket",
            f"{directory}/w",
            "--no-dns",
        )
        settings = parse(["--name", "::1", *common_args, "--plugin-mesh-socket", f"{directory}/m", *args], env)
        self.log = io.StringIO()
        log = Log(None, self.log)
        self._log = log
        self.parts = [docker_proxy(settings, log.write), docker_plugin(settings, log.write)]
        self.notifications = asyncio.Queue[str]()

    async def start(self) -> str:
        """Start the processes and return the readiness message that the launch receives."""
        for part in self.parts:
            await part.start()
        self._notify_task = asyncio.create_task(
            main.notify_when_ready(self.parts, self._log, self.notifications.put_nowait)
        )
        return await self.notifications.get()

    async def close(self, *, is_final: bool) -> None:
        self._notify_task.cancel()
        for part in self.parts:
            await part.close(is_final=is_final)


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


def test_new_proxy_takes_over_the_port_when_the_listen_address_changes(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        port = sock.getsockname()[1]

    async def scenario() -> None:
        async with asyncio.timeout(LIMIT_S):
            for host in ("localhost", "127.0.0.1"):
                launch = Launch(tmp_path, "--proxy", "--plugin=false", "-H", f"tcp://{host}:{port}")
                assert await launch.start() == "ok"
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.close()
                await launch.close(is_final=host == "127.0.0.1")

    asyncio.run(scenario())
