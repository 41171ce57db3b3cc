"""Runs the guard of Docker's gateway bridge (`datapath/gateway_guard.py`), and reports what it cannot protect.

The guard follows the kernel. Docker is asked only for the name of the bridge, and for the owner of an address that two
ports claim, so a daemon that hangs delays no other port.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol

from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.client import Docker, DockerError, Missing
from adapters.shared.docker.sandbox import namespace_of
from core.defaults import GATEWAY_NETWORK
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.gateway_claims import GatewayClaim, GuardState
from core.log_level import LogLevel, WriteLog

RETRY_MIN_S, RETRY_MAX_S = 0.25, 15.0
"""The bounds of the backoff while something is not protected."""
DOCKER_S = 10.0
"""The timeout for Docker's answers."""
AT_RISK = "so another project's container can intercept requests to published ports"
KERNEL_ADVICE = "use Linux 5.10 or later with cls_bpf and sch_ingress, and see 'tc filter show dev DEVICE ingress'"


class Guard(Protocol):
    """`datapath/gateway_guard.py`. Its methods block, and can raise OSError."""

    def fileno(self) -> int:
        """Return a descriptor that is readable when `update` may have work."""

    def update(self, name: str) -> GuardState:
        """Process what has changed on the bridge of this name."""

    def confirm(self, claim: GatewayClaim, netns: str) -> None:
        """Bind a contested claim if its port ends in this namespace."""

    def close(self) -> None:
        """Stop following the bridge."""


class GatewayWatch:
    """The gateway bridge of one daemon. `follow_kernel` and `follow_docker` both run until cancelled."""

    def __init__(self, docker: Docker, open_guard: Callable[[], Guard], log: WriteLog) -> None:
        self._docker = docker
        self._open_guard = open_guard
        self._log = log
        self._name = GATEWAY_NETWORK
        self._state = GuardState()
        self._confirmed: list[tuple[GatewayClaim, str]] = []
        """The contested claims that match Docker's records, each with the namespace of that container."""
        self._kernel_news, self._docker_news = asyncio.Event(), asyncio.Event()

    def networks_changed(self) -> None:
        """Read the name of the bridge again. An operator who creates the network may have chosen another."""
        self._docker_news.set()

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm for what is not protected."""
        for why in self._state.failures[:1]:
            text = f"cannot keep the addresses on {GATEWAY_NETWORK} with their containers, {AT_RISK}: {why}"
            yield alarm(Problem.GATEWAY_UNGUARDED, text, KERNEL_ADVICE)
        for claim in self._state.contested:
            text = (
                f"the container at the port {claim.name} of {GATEWAY_NETWORK} has an address that belongs to another "
                f"({', '.join((*claim.addresses, claim.mac))}), so its packets from that address are dropped"
            )
            advice = f"find both with 'docker network inspect {GATEWAY_NETWORK}', and restart them"
            yield alarm(Problem.GATEWAY_UNGUARDED, text, advice, subject=claim.name)

    async def follow_kernel(self) -> None:
        """Update the guard whenever the kernel reports a change. Raises: OSError."""
        loop, guard, retry_s = asyncio.get_running_loop(), self._open_guard(), RETRY_MIN_S
        # A thread of its own, because a new port should not wait for other jobs' disks.
        thread = ThreadPoolExecutor(1, "gateway")
        try:
            while True:
                self._kernel_news.clear()
                confirmed, self._confirmed = self._confirmed, []
                self._set_state(await loop.run_in_executor(thread, _update, guard, self._name, confirmed))
                retry_s = min(2 * retry_s, RETRY_MAX_S) if self._state.failures else RETRY_MIN_S
                loop.add_reader(guard.fileno(), self._kernel_news.set)
                try:
                    await _wait(self._kernel_news, retry_s if self._state.failures else None)
                finally:
                    loop.remove_reader(guard.fileno())
        finally:
            thread.submit(guard.close)
            thread.shutdown(wait=False)

    async def follow_docker(self) -> None:
        """Ask Docker what the kernel does not show, until it has answered and no claim is contested."""
        while True:
            await self._docker_news.wait()
            retry_s = RETRY_MIN_S
            while not await self._ask_docker() or self._state.contested:
                await _wait(self._docker_news, retry_s)
                retry_s = min(2 * retry_s, RETRY_MAX_S)

    def _set_state(self, state: GuardState) -> None:
        before, self._state = self._state, state
        if state.contested and state.contested != before.contested:
            self._docker_news.set()
        if state.failures and not before.failures:
            self._log(LogLevel.WARNING, f"cannot guard {GATEWAY_NETWORK}, will retry: {state.failures[0]}")

    async def _ask_docker(self) -> bool:
        """Return whether Docker has answered."""
        self._docker_news.clear()
        try:
            async with asyncio.timeout(DOCKER_S):
                network = await self._docker.network(GATEWAY_NETWORK) or {}
                self._name = gateway_bridge.device_of(network)
                for claim in self._state.contested:
                    await self._confirm(claim, gateway_bridge.holder_of(network, claim.mac, claim.addresses))
        except (DockerError, TimeoutError) as error:
            self._log(LogLevel.DEBUG, f"Docker does not describe {GATEWAY_NETWORK}, will retry: {error!r}")
            return False
        finally:
            self._kernel_news.set()
        return True

    async def _confirm(self, claim: GatewayClaim, container: str) -> None:
        # A swarm has an endpoint here that belongs to no container.
        with contextlib.suppress(Missing):
            if container:
                netns = namespace_of(await self._docker.container(container))
                self._confirmed.append((claim, netns))


def _update(guard: Guard, name: str, confirmed: list[tuple[GatewayClaim, str]]) -> GuardState:
    try:
        for claim, netns in confirmed:
            guard.confirm(claim, netns)
        return guard.update(name)
    except OSError as error:
        return GuardState(failures=(error.strerror or str(error),))


async def _wait(event: asyncio.Event, timeout_s: float | None) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
