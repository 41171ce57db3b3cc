"""Lets the programs of an exposed host resolve the names of containers.

While the operator has exposed the host, the DNS server also listens on loopback, where it never forwards a query. If
the host runs systemd-resolved, our zones are registered there, and registered again whenever they get lost. Any other
resolver is left alone; `adapters/shared/dns/host_lookup.py` tells the user what to add to it.

The registration outlives a restart of the agent, as the DNS server does. `weave stop` undoes it.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator

from aiohttp import web

from adapters.agent.dns.process import DnsServerProcess
from adapters.agent.part import AgentPart, Audience, Route
from adapters.shared.clock import until_tick_s
from adapters.shared.dns import systemd_resolved
from adapters.shared.dns.host_lookup import ROUTE, HostDns
from adapters.shared.dns.systemd_resolved import Registration, ResolvectlError
from core.attach.exposure import exposed_addresses
from core.dns.host_zones import host_zones
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.replica import Replica
from core.types import Subnet

CHECK_S = 3
"""How often the files of systemd-resolved are checked for a change."""
RECHECK_S = 60.0
"""How often the settings are read without a sign of a change, because those files are no stable interface."""
RETRY_S = 10.0
"""The delay after a failure of `resolvectl`."""
WAIT_S = 5.0
"""How long a command waits for the registration."""


class HostResolver(AgentPart):
    """Reconciles the loopback listener and systemd-resolved with the host's exposed subnets."""

    job = "the registration with systemd-resolved"

    def __init__(self, replica: Replica, dns_server: DnsServerProcess | None, log: WriteLog) -> None:
        """Without a DNS server, this only undoes the registration of an earlier agent."""
        self._replica = replica
        self._dns_server = dns_server
        self._log = log
        self._clock_s: Callable[[], float] = asyncio.get_running_loop().time
        self._is_due = asyncio.Event()
        self._waiting: list[asyncio.Event] = []
        self._subnets: tuple[Subnet, ...] = ()
        self._zones: tuple[str, ...] = ()
        self._reconciled: tuple[object, ...] = ()
        """The zones and the state of systemd-resolved's files before the last reconciliation."""
        self._recheck_at_s = 0.0
        self._registration = Registration.NOT_WANTED
        self._error = ""
        self._was_wanted = False

    def routes(self) -> Iterable[Route]:
        """Return the route that `weave expose` and `weave doctor` query before their own lookup."""
        return [Route("GET", ROUTE, self._show, Audience.ROOT)]

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield a warning while `resolvectl` fails. A host that this agent has never registered loses nothing."""
        if self._error and self._was_wanted:
            text = f"cannot update the DNS settings of {self._replica.config.bridge}: {self._error}"
            yield warning(Problem.HOST_DNS, "names", text, "see 'systemctl status systemd-resolved'")

    async def run(self) -> None:
        """Reconcile until cancelled."""
        while True:
            self._is_due.clear()
            waiting, self._waiting = self._waiting, []
            await self._reconcile()
            for is_done in waiting:
                is_done.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_tick_s(CHECK_S)):
                    await self._is_due.wait()

    async def settle(self) -> None:
        """Wait until a change of the exposure has taken effect, for at most `WAIT_S`."""
        is_done = asyncio.Event()
        self._waiting.append(is_done)
        self._is_due.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await is_done.wait()

    async def _show(self, _request: web.Request) -> web.Response:
        await self.settle()
        state = HostDns(self._replica.config.bridge, list(self._zones), self._registration)
        return web.json_response(state._asdict())

    async def _reconcile(self) -> None:
        config = self._replica.config
        subnets = tuple(cidr.subnet for cidr in exposed_addresses(self._replica.facts, config.peer))
        if subnets != self._subnets and self._dns_server is not None:
            self._subnets, self._zones = subnets, host_zones(config.domain, subnets)
        is_listening = self._dns_server is not None and await self._dns_server.serve_host(is_on=bool(subnets))
        # If another program has the port, it must not get the host's queries.
        zones = self._zones if is_listening else ()
        self._was_wanted |= bool(zones)
        state = (zones, systemd_resolved.change_marks(config.bridge))
        is_recheck_due = bool(zones or self._error) and self._clock_s() >= self._recheck_at_s
        if state == self._reconciled and not is_recheck_due:
            return
        try:
            registration, self._error = await asyncio.to_thread(systemd_resolved.reconcile, config.bridge, zones), ""
        except ResolvectlError as error:
            registration, self._error = Registration.FAILED, str(error)
        self._reconciled, self._recheck_at_s = state, self._clock_s() + (RETRY_S if self._error else RECHECK_S)
        if registration is Registration.REGISTERED and self._registration is not registration:
            self._log(LogLevel.INFO, f"systemd-resolved sends queries for {zones[0]} to {systemd_resolved.SERVER}")
        self._registration = registration
