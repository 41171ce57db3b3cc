"""Reports and retries the restarts of containers that the plugin has refused, or has missed while it was down.

A restart policy gives up after a failed start. Docker then leaves the container `exited` with a `State.Error`, which
the next successful start clears. That text is the only record of the cause. Source: moby, daemon/start.go and
container/state.go.

Docker does not record a `docker stop` of a container that is already down, so only a change of the restart policy
reliably prevents a retry. What it does record is imprecise, so a container that is skipped for it is still reported.
"""

import asyncio
import json
import re
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from adapters.docker_plugin.networks import NAME, Networks
from adapters.shared.agent_client import Agent
from adapters.shared.docker.client import Docker, DockerError, Missing
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.networks import is_ours
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.kernel.ifnames_and_macs import INNER_IFNAME_PREFIX
from core.log_level import LogLevel, WriteLog
from core.wording.refused_starts import REFUSED

CONTAINER_FILE = "containers/{}/config.v2.json"
"""The path of a container's on-disk configuration, relative to the daemon's data directory."""
PAUSE_MIN_S, PAUSE_MAX_S, GIVE_UP_S = 2.0, 60.0, 86_400.0
"""The limits of the exponential backoff, and how long a container is retried."""
STOPPED = "Docker has recorded a 'docker stop' or 'docker kill' of it"
OUR_ERROR = rf"(Network|Ipam)Driver\.|{INNER_IFNAME_PREFIX}|network ({NAME}|[0-9a-f]{{64}}) not found"
"""Docker's error names a method of the plugin, our interface, or the default network before it was recreated."""


@dataclass(slots=True)
class Refusal:
    """A container that is down because of the plugin. The times are monotonic."""

    container: DockerContainer
    since_s: float
    due_s: float
    why_abandoned: str = ""


class FailedStarts:
    """The refused containers of one daemon."""

    def __init__(
        self,
        docker: Docker,
        agent: Agent,
        networks: Networks,
        log: WriteLog,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._docker = docker
        self._agent = agent
        self._networks = networks
        self._log = log
        self._now_s = now_s
        self.refusals: dict[str, Refusal] = {}
        """By container ID. A container that shares another's network namespace comes after that one."""

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield a warning for each container."""
        for refusal in self.refusals.values():
            name, why = refusal.container.name, refusal.why_abandoned
            text = f"{name} is down, because its restart was refused: {refusal.container.state.error}"
            advice = (
                f"it is not retried, because {why}: run 'docker start {name}'; or, if it should stay down, remove it "
                f"or run 'docker update --restart=no {name}'"
                if why
                else f"it is retried for up to a day; to prevent that, run 'docker update --restart=no {name}'"
            )
            yield warning(Problem.RESTART_REFUSED, "containers", text, advice, subject=name)

    def skip_backoff(self) -> None:
        """Make all containers due, because the agent is new."""
        for refusal in self.refusals.values():
            refusal.due_s = refusal.since_s

    async def refresh(self) -> None:
        """Find the refused containers. Raises: DockerError."""
        docker, before, now_s = self._docker, self.refusals, self._now_s()
        failed = list(filter(None, await asyncio.gather(*(_if_failed(docker, item) for item in await docker.exited()))))
        ours = [item for item in failed if await _is_refused(docker, self._networks, item)]
        # A container that shares another one's network namespace has failed along with it.
        modes = [f"container:{name}" for item in ours for name in (item.id, item.name)]
        refusals = {}
        for item in (*ours, *(item for item in failed if item.network_mode in modes)):
            refusal = before.get(item.id) or Refusal(item, now_s, now_s)
            refusal.container = item
            # The API does not show this.
            if (await _stored_description(docker, item.id)).get("HasBeenManuallyStopped"):
                refusal.why_abandoned = STOPPED
            elif refusal.why_abandoned == STOPPED:
                refusal.why_abandoned = ""
            refusals[item.id] = refusal
        self.refusals = refusals

    async def retry(self) -> float | None:
        """Try to start all containers if one is due; return the delay until the next try. Raises: RequestError."""
        if self._delay_s() == 0:
            for refusal in tuple(self.refusals.values()):
                refusal.why_abandoned = refusal.why_abandoned or await self._why_abandoned(refusal)
                if not refusal.why_abandoned:
                    await self._start(refusal)
        return self._delay_s()

    def _delay_s(self) -> float | None:
        due = (item.due_s for item in self.refusals.values() if not item.why_abandoned)
        return min((max(0.0, due_s - self._now_s()) for due_s in due), default=None)

    async def _why_abandoned(self, refusal: Refusal) -> str:
        service = f"{refusal.container.compose_project}/{refusal.container.compose_service}"
        if host := (await self._agent.data_elsewhere()).get(service):
            return f"its service has data, and has started on {host}"
        return "it has failed for a day" if self._now_s() - refusal.since_s >= GIVE_UP_S else ""

    async def _start(self, refusal: Refusal) -> None:
        container = refusal.container
        try:
            await self._docker.start(container.id)
        except DockerError as error:
            self._log(LogLevel.WARNING, f"cannot start container {container.name}: {error}")
            now_s = self._now_s()
            refusal.due_s = now_s + min(max(now_s - refusal.since_s, PAUSE_MIN_S), PAUSE_MAX_S)
        else:
            self._log(LogLevel.INFO, f"started container {container.name}, which Docker had failed to start")
            del self.refusals[container.id]


async def _stored_description(docker: Docker, container: str) -> Mapping[str, Any]:
    """Return a container's on-disk configuration; empty if it is inaccessible. Raises: DockerError."""
    path = Path(await docker.directory()) / CONTAINER_FILE.format(container)
    try:
        config = json.loads(await asyncio.to_thread(path.read_bytes))
    except OSError, ValueError:
        return {}
    return config if isinstance(config, dict) else {}


async def _if_failed(docker: Docker, container: str) -> DockerContainer | None:
    try:
        inspected = await docker.container(container)
    except Missing:
        return None
    return inspected if inspected.state.error and inspected.has_restart_policy else None


async def _is_refused(docker: Docker, networks: Networks, inspected: DockerContainer) -> bool:
    if REFUSED in inspected.state.error:
        # The agent starts it when its disk is back. A retry could start it on a backup that is half restored.
        return False
    for name in inspected.networks:
        network = await docker.network(name) or {}
        # The managed plugin does not know its own name in Docker.
        if is_ours(network) or networks.multicast(str(network.get("Id"))) is not None:
            driver = re.escape(str(network.get("Driver")))
            if re.search(rf'{OUR_ERROR}|(plugin|driver) "?{driver}|/{driver}\.sock', inspected.state.error):
                return True
    return False
