"""Keeps Docker's bridges closed for a starting container until its policies apply there.

The hold begins before the plugin answers Docker's `Join`. It ends when Docker has finished connecting the container and
the reconciler has covered its interfaces, or when no policy turns out to need that. `datapath/port_hold.py`
has the rules. The proxy needs no hold, because its shim waits.

There is no saved state. If an earlier agent has left a hold, all covered containers count as starting until Docker has
described them.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from core.defaults import ENDPOINT, IFNAME
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.ifnames_and_macs import host_ifname
from core.policy.coverage import CoveredStart
from core.policy.workloads import workload_of
from core.replica import Replica

POLL_S = 0.02
SLOW_POLL_S, OVERDUE_S = 0.25, 30.0
"""A hold that has lasted for `OVERDUE_S` raises an alarm, and is checked less often."""
STOP_S = 10.0
"""How long a stopping agent waits for the starts in progress. `weave stop` waits twice as long for the agent."""


class PortHold(Protocol):
    """The nftables table: `datapath/port_hold.py`. Both methods block, and can raise OSError."""

    def exists(self) -> bool:
        """Return whether the kernel has the table."""

    def update(self, starts: Sequence[CoveredStart]) -> list[CoveredStart]:
        """Close exactly the ports that may belong to these containers; return those that still have a closed one."""


@dataclass(slots=True)
class _Start:
    sandbox: str
    since_s: float


class StartHold:
    """The endpoints whose containers are starting, by holder."""

    def __init__(self, replica: Replica, ports: PortHold) -> None:
        self._replica = replica
        self._ports = ports
        self._starts: dict[str, _Start] = {}
        self._connected: set[str] = set()
        """The endpoints whose containers have all their interfaces. Until `_has_adopted`, not only those that start."""
        self._has_adopted = False
        self._is_holding = False
        self._lock = asyncio.Lock()
        self._has_work = asyncio.Event()

    async def begin(self, holder: str, sandbox: str) -> None:
        """Close the new ports of an endpoint's container, if a policy may cover them. Raises: OSError."""
        if self._replica.policy.may_cover(holder):
            self._starts[holder] = _Start(sandbox, _now_s())
            self._has_work.set()
            await self._update()

    def connected(self, holder: str) -> None:
        """Record that Docker has given the container of an endpoint all its interfaces."""
        if holder in self._starts or not self._has_adopted:
            self._connected.add(holder)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm while a start takes too long."""
        if overdue := self._overdue():
            text = (
                f"new ports of Docker's bridges have been held for more than {OVERDUE_S:g} s: the container of "
                f"{overdue[0][: len(ENDPOINT) + 12]} has not finished starting, or its policies cannot be applied"
            )
            yield alarm(Problem.PORTS_HELD, text, "see 'docker ps' and the agent's log, or remove that container")

    async def run(self) -> None:
        """Release ports until cancelled."""
        while True:
            self._has_work.clear()
            await self._update()
            if self._is_holding:
                await asyncio.sleep(SLOW_POLL_S if len(self._overdue()) == len(self._starts) > 0 else POLL_S)
            else:
                await self._has_work.wait()

    async def finish(self) -> None:
        """Wait for the starts in progress, before the agent stops. A hold that remains expires by itself."""
        until_s = _now_s() + STOP_S
        while self._is_holding and _now_s() < until_s:
            await asyncio.sleep(POLL_S)

    def _overdue(self) -> list[str]:
        return [holder for holder, start in self._starts.items() if _now_s() > start.since_s + OVERDUE_S]

    async def _update(self) -> None:
        async with self._lock:
            if not self._has_adopted:
                await self._adopt()
            self._starts = {holder: start for holder, start in self._starts.items() if self._needs_hold(holder)}
            self._connected.intersection_update(self._starts)
            if not self._starts and not self._is_holding:
                return
            # Only a container that was complete before the kernel is read can be finished afterwards.
            connected = set(self._connected)
            starts = {holder: self._describe(holder, start) for holder, start in self._starts.items()}
            self._is_holding = True
            closed = await asyncio.to_thread(self._ports.update, tuple(starts.values()))
            self._is_holding = bool(starts)
            for holder, start in starts.items():
                if holder in connected and start.has_policies and start not in closed:
                    del self._starts[holder]

    async def _adopt(self) -> None:
        """Take over the hold of an earlier agent, which was killed during a start."""
        if await asyncio.to_thread(self._ports.exists):
            self._is_holding = True
            while (ports := self._replica.reconciler.policy_ports()) is None:
                await asyncio.sleep(POLL_S)
            for port in ports:
                if port.container.startswith(ENDPOINT):
                    self._starts.setdefault(port.container, _Start("", _now_s()))
        self._has_adopted = True

    def _needs_hold(self, holder: str) -> bool:
        replica = self._replica
        return replica.interfaces.latest((holder, IFNAME)) is not None and replica.policy.may_cover(holder)

    def _describe(self, holder: str, start: _Start) -> CoveredStart:
        replica, attachment = self._replica, (holder, IFNAME)
        record = replica.interfaces.latest(attachment)
        has_labels = workload_of(replica.facts, replica.config.peer, holder) is not None
        has_policies = has_labels and record is not None and replica.interfaces.is_up(attachment, record)
        return CoveredStart(host_ifname(*attachment), start.sandbox, has_policies)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
