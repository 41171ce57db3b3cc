"""Starts and stops the real Docker proxy and plugin processes, without an agent."""

import asyncio
import io
from pathlib import Path

from adapters.agent import main
from adapters.agent.children.docker_plugin import docker_plugin
from adapters.agent.children.docker_proxy import docker_proxy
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
