"""Tests how the agent's watcher turns Docker's events into the states of containers."""

from __future__ import annotations

import asyncio

from adapters.agent.runtimes.docker.description import Describer
from adapters.agent.runtimes.docker.watcher import ContainerWatcher
from adapters.shared.docker.client import DockerEvent, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from core.events import ContainerInspected, ContainerMissing, ContainersListed, Event

ID = "c" * 64


class OneContainer:
    """A daemon with at most one running container."""

    exists = True

    async def existing(self) -> tuple[str, ...]:
        return (ID,) * self.exists

    async def container(self, name: str) -> DockerContainer:
        if not self.exists:
            raise Missing(404, name)
        return parse_container({"Id": ID, "Name": "/web", "State": {"Running": True}, "Config": {}})


def test_stop_signal_counts_until_the_container_starts_again_or_the_stream_reconnects() -> None:
    docker, reports = OneContainer(), list[Event]()
    watcher = ContainerWatcher(docker, Describer("weave.local."), reports.append, lambda *_: None)

    async def after(action: str, **attributes: str) -> object:
        if action == "reconnect":
            await watcher.look()
        else:
            watcher.on_event(DockerEvent("container", action, ID, attributes))
        await watcher.settle()
        return reports[-1].container.state if isinstance(reports[-1], ContainerInspected) else reports[-1]

    async def run() -> None:
        assert await after("kill", signal="1") == "ready"
        for reset in ("start", "reconnect"):
            assert await after("kill", signal="15") == "stopping"
            assert await after("health_status: healthy") == "stopping"
            assert await after(reset) == "ready"
        docker.exists = False
        assert await after("destroy") == ContainerMissing(ID)
        assert await after("reconnect") == ContainersListed(())

    asyncio.run(run())
