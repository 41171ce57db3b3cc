"""The proxy's event watcher: attaches containers that were started without the proxy, and reports exits.

Each event causes a few requests about its own container only, regardless of the number of containers.
"""

import asyncio

from adapters.docker_proxy.attacher import Attacher, AttachError
from adapters.docker_proxy.rewrite_create import has_shim
from adapters.docker_proxy.static_addresses import StaticAddresses
from adapters.shared.agent_client import Agent
from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.events import RETRY_FACTOR, RETRY_FIRST_S, RETRY_MAX_S, EventWatcher, Work
from adapters.shared.docker.sandbox import control_groups
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet


class Watch(EventWatcher):
    """Watches the containers of one daemon."""

    KINDS = ("container", "network")
    ACTIONS = ("create", "start", "die", "destroy", "rename", "connect")

    def __init__(
        self, docker: Docker, agent: Agent, attacher: Attacher, static_addresses: StaticAddresses, log: WriteLog
    ) -> None:
        super().__init__(docker, log)
        self._agent = agent
        self._attacher = attacher
        self._static_addresses = static_addresses
        self._is_docker_up = False
        self._running: OrderedSet[str] = OrderedSet()
        self._jobs: dict[str, Work] = {
            "start": self._started,
            "die": attacher.ended,
            "destroy": attacher.ended,
            "rename": attacher.named,
        }

    async def run(self) -> None:
        """Watch until cancelled. Docker counts as down until it responds; at boot, it accepts connections earlier."""
        self.begin(self._report_to_agent)
        await super().run()

    async def look(self) -> None:
        """Start a full resync, to make up for missed events. Raises: RequestError."""
        running = OrderedSet(await self._docker.running())
        self._running.add_all(running)
        self._is_docker_up = True
        self.begin(self._report_to_agent)
        self.begin(self._refresh_static_addresses)
        for container in running:
            self.begin(self._attach_with_retries, container)
        missing = [name for name in await self._agent.holders() if DOCKER_ID.fullmatch(name) and name not in running]
        # Containers of other runtimes have IDs of the same form, but are unknown to Docker.
        groups = "\n".join(await asyncio.to_thread(control_groups)) if missing else ""
        for container in missing:
            if container not in groups:
                self._log(LogLevel.INFO, f"container {container[:12]} is detached, because Docker does not run it")
                self.begin(self._attacher.ended, container)

    def on_event(self, event: DockerEvent) -> None:
        """Schedule the jobs for an event."""
        if event.kind == "network":
            container = event.attributes.get("container", "")
            # Every start connects the container's networks, and the attach that follows handles that.
            if event.action == "connect" and container in self._running:
                self.begin(self._attacher.connected, container)
            return
        if event.action == "start":
            self._running.add(event.identity)
        elif event.action in ("die", "destroy"):
            self._running.discard(event.identity)
        job = self._jobs.get(event.action)
        if job is not None:
            self.begin(job, event.identity)
        if event.action in ("create", "destroy"):
            self.begin(self._refresh_static_addresses, event.identity)

    def on_docker_down(self) -> None:
        """Notify the agent that Docker is down, so that it keeps the addresses of Docker's containers."""
        if self._is_docker_up:
            self._is_docker_up = False
            self.begin(self._report_to_agent)

    def resync_all(self) -> None:
        """Resync all containers, because a new agent may lack some of the previous one's state."""
        self._attacher.forget()
        self.begin(self._report_to_agent)
        self.begin(self._resync)

    async def _report_to_agent(self, _: str) -> None:
        await self._agent.docker_seen(self._static_addresses.all(), is_answering=self._is_docker_up)

    async def _refresh_static_addresses(self, container: str) -> None:
        if await self._static_addresses.read(container):
            self.begin(self._report_to_agent)

    async def _resync(self, _: str) -> None:
        await self.look()

    async def _started(self, container: str) -> None:
        try:
            await self._attacher.ensure(container)
        except AttachError as error:
            if not has_shim(await self._docker.container(container)):
                # Without the shim, its application is already running, so it is not killed.
                self.begin(self._attach_with_retries, container)
                return
            self._log(LogLevel.WARNING, f"killing container {container[:12]}, because it cannot be attached: {error}")
            await self._attacher.log_to_container(
                container, f"killing this container, because it cannot be attached: {error}"
            )
            await self._attacher.kill(container)

    async def _attach_with_retries(self, container: str) -> None:
        """Attach a container with retries instead of killing it, for example one that predates the proxy."""
        pause_s = RETRY_FIRST_S
        while True:
            try:
                await self._attacher.ensure(container)
                break
            except AttachError as error:
                self._log(LogLevel.WARNING, f"cannot attach container {container[:12]}, will retry: {error}")
                if pause_s == RETRY_FIRST_S:
                    await self._attacher.log_to_container(
                        container, f"cannot attach this container, will retry: {error}"
                    )
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * RETRY_FACTOR, RETRY_MAX_S)
        await self._attacher.named(container)
