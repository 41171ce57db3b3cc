"""The proxy's watcher: attaches containers that start without the proxy, and tells the agent of those that end.

An event costs a few requests about its own container, however many containers there are.
"""

from __future__ import annotations

import asyncio
import re

from adapters.docker_proxy.attacher import Attacher, AttachError
from adapters.docker_proxy.create import has_shim
from adapters.docker_proxy.dns_resolver import BUILTIN_NETWORKS
from adapters.docker_proxy.named_addresses import StaticAddresses
from adapters.shared.agent_client import Agent
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.events import RETRY_FACTOR, RETRY_FIRST_S, RETRY_MAX_S, EventWatcher, Work
from adapters.shared.docker.sandbox import control_groups
from core.log_level import LogLevel, WriteLog

DOCKER_ID = re.compile("[0-9a-f]{64}")


class Watch(EventWatcher):
    """Watches the containers of one daemon."""

    KINDS = ("container", "network")
    ACTIONS = ("create", "start", "die", "destroy", "rename", "connect")

    def __init__(
        self, docker: Docker, agent: Agent, attacher: Attacher, named: StaticAddresses, note: WriteLog
    ) -> None:
        super().__init__(docker, note)
        self._agent = agent
        self._attacher = attacher
        self._named = named
        self._is_answering = False
        self._works: dict[str, Work] = {
            "start": self._started,
            "die": attacher.ended,
            "destroy": attacher.ended,
            "rename": attacher.named,
        }

    async def run(self) -> None:
        """Watch until cancelled. Docker counts as away until it answers: at boot it takes connections long before."""
        self.begin(self._tell_agent)
        await super().run()

    async def look(self) -> None:
        """Begin to make up for whatever was missed. Raises: RequestError."""
        running = dict.fromkeys(await self._docker.running())
        self._is_answering = True
        self.begin(self._tell_agent)
        self.begin(self._read_named)
        for container in running:
            self.begin(self._attach_patiently, container)
        missing = [name for name in await self._agent.holders() if DOCKER_ID.fullmatch(name) and name not in running]
        # Another runtime's containers have ids of the same form, and Docker knows nothing of them.
        groups = "\n".join(await asyncio.to_thread(control_groups)) if missing else ""
        for container in missing:
            if container not in groups:
                self.begin(self._attacher.ended, container)

    def on_event(self, event: DockerEvent) -> None:
        """Begin the work that belongs to an event."""
        if event.kind == "network":
            container = event.attributes.get("container", "")
            # Every start connects one of Docker's own networks, and the attachment that follows covers that.
            is_at_start = event.attributes.get("name") in BUILTIN_NETWORKS and not self._attacher.is_attached(container)
            if event.action == "connect" and not is_at_start:
                self.begin(self._attacher.connected, container)
            return
        work = self._works.get(event.action)
        if work is not None:
            self.begin(work, event.identity)
        if event.action in ("create", "destroy"):
            self.begin(self._read_named, event.identity)

    def on_docker_down(self) -> None:
        """Have the agent keep the addresses of Docker's containers."""
        if self._is_answering:
            self._is_answering = False
            self.begin(self._tell_agent)

    def begin_anew(self) -> None:
        """Look at all containers again: there is another agent, which may not know all that the former one did."""
        self._attacher.forget()
        self.begin(self._tell_agent)
        self.begin(self._look_again)

    async def _tell_agent(self, _: str) -> None:
        await self._agent.docker_seen(self._named.all(), is_answering=self._is_answering)

    async def _read_named(self, container: str) -> None:
        if await self._named.read(container):
            self.begin(self._tell_agent)

    async def _look_again(self, _: str) -> None:
        await self.look()

    async def _started(self, container: str) -> None:
        try:
            await self._attacher.ensure(container)
        except AttachError as error:
            if not has_shim(await self._docker.container(container)):
                # Its program runs already.
                self.begin(self._attach_patiently, container)
                return
            self._note(LogLevel.WARNING, f"killing container {container[:12]}, because it cannot be attached: {error}")
            await self._attacher.tell(container, f"killing this container, because it cannot be attached: {error}")
            await self._attacher.kill(container)

    async def _attach_patiently(self, container: str) -> None:
        """Attach a container that is not killed if this fails, such as one that ran before the proxy did."""
        pause_s = RETRY_FIRST_S
        while True:
            try:
                await self._attacher.ensure(container)
                break
            except AttachError as error:
                self._note(LogLevel.WARNING, f"cannot attach container {container[:12]}, will retry: {error}")
                if pause_s == RETRY_FIRST_S:
                    await self._attacher.tell(container, f"cannot attach this container, will retry: {error}")
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * RETRY_FACTOR, RETRY_MAX_S)
        await self._attacher.named(container)
