"""The agent's part in a live migration from Weave Net: reports progress, and keeps the migration gateway in sync.

Hosts are migrated one at a time. Meanwhile, the first migrated host runs the gateway: an extra Weave Net daemon that
forwards traffic between migrated and unmigrated hosts (`core.membership.migration`). The agent on that host keeps the
gateway connected to its bridge, and copies DNS records between Weave Net and weavenet in both directions. It also
publishes which hosts still run Weave Net, and every agent shows that list in its status.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from pathlib import Path

from aiohttp import web

from adapters.agent.http.commands import answer
from adapters.agent.part import AgentPart, Audience, Entry, Route, routes_for
from adapters.agent.requests import Requests
from adapters.shared.http_client import connected
from adapters.shared.options.settings import Settings
from adapters.shared.peer_credentials import peer_pid
from adapters.shared.weave_net.paths import gateway_socket
from core.defaults import COPIED_RECORDS
from core.effects import Refusal
from core.events import Command, FinishMigration, NameAdd, NameRemove, Prime, SetRemainingHosts
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.membership.migration import conflicting_routers, remaining, unclaimed
from core.membership.record_copies import RecordCopies
from core.replica import Replica
from core.types import PeerName
lazy from adapters.shared.weave_net.api import TIMEOUT_S, RouterApi, RouterError
lazy from adapters.shared.weave_net.report import OldReport

POLL_S = 0.5
RETRY_S = 0.05
"""Until the bridge exists; traffic between the two sides waits for the link."""
REPORT_EVERY_S = 2.0
QUIET_S = 5.0
"""A gateway that fails for less than this is just starting."""

EnsureLink = Callable[[str, str], bool]
"""See `datapath.devices.gateway_link.ensure`."""


class MigrationPart(AgentPart):
    """Does nothing on a host that was not migrated."""

    def __init__(
        self, settings: Settings, replica: Replica, requests: Requests, link: EnsureLink, log: WriteLog
    ) -> None:
        self._config = settings.config
        self._socket = gateway_socket(settings.data)
        self._replica = replica
        self._requests = requests
        self._link = link
        self._log = log
        self._copies = RecordCopies()
        self._report: OldReport | None = None
        self._report_due_s = 0.0
        self._worked_s = time.monotonic()
        self._failure = ""
        self._busy = asyncio.Lock()
        self._is_active = settings.config.runs_gateway

    @cached_property
    def _api(self) -> RouterApi:
        """Only the host with the gateway loads this client, when it starts."""
        return RouterApi(f"unix://{self._socket}")

    def routes(self) -> Iterable[Route]:
        """Return those that `weave import` uses."""
        return routes_for(Audience.ROOT, [("GET", "/migration", self._show), ("DELETE", "/migration", self._finish)])

    def entry(self) -> Entry | None:
        """Return which hosts remain, while a gateway runs anywhere."""
        published = self._replica.migration.gateway()
        if published is None:
            return None
        peer, record = published
        gateway = self._nickname_of(peer)
        hosts = ", ".join((*record.remaining, *(["..."] * (record.count > len(record.remaining)))))
        finish = "'migrate.py finish'" if self._config.is_node else f"'weave import --finish' on {gateway}"
        left = f"{record.count} ({hosts})" if record.count else f"none; run {finish}"
        lines = (("Service", "migration"), ("Gateway", gateway), ("OnWeaveNet", left))
        return Entry(lines, "Migration", {"Gateway": gateway, "Remaining": record.remaining, "Count": record.count})

    def problems(self) -> Iterator[ReportedProblem]:
        """Report a gateway that fails, and ranges that both sides allocate from."""
        if not self._is_active:
            return
        ring, report = self._replica.allocator.ring, self._report
        if self._failure:
            is_node = self._config.is_node
            log = "kubectl -n kube-system logs ds/weave-net-gateway" if is_node else "docker logs weave-gateway"
            message = f"the migration gateway is not working, so hosts on Weave Net are unreachable: {self._failure}"
            yield alarm(Problem.MIGRATION, message, f"see '{log}'")
        elif report is not None and ring is not None and (peers := conflicting_routers(report.peers, unclaimed(ring))):
            yield alarm(
                Problem.MIGRATION,
                f"{', '.join(peer.label for peer in peers)} on Weave Net owns ranges of migrated hosts, probably after "
                "'weave rmpeer' there, so addresses may be allocated twice",
                "start no containers on it, and migrate it now",
            )

    async def run(self) -> None:
        """Serve the gateway until the migration is finished."""
        while self._config.runs_gateway:
            pause_s = POLL_S
            try:
                async with self._busy:
                    if self._is_active:
                        await self._synchronise()
                self._worked_s, failure = time.monotonic(), ""
            except (OSError, RouterError) as error:
                is_lasting = time.monotonic() - self._worked_s > QUIET_S
                failure, pause_s = (str(error), POLL_S) if is_lasting else ("", RETRY_S)
            if failure != self._failure:
                self._log(
                    LogLevel.WARNING if failure else LogLevel.INFO, f"migration gateway: {failure or 'working again'}"
                )
            self._failure = failure
            await asyncio.sleep(pause_s)

    async def _synchronise(self) -> None:
        """Raises: OSError, RouterError."""
        if await asyncio.to_thread(lambda: self._link(self._config.bridge, gateway_netns(self._api))):
            self._log(LogLevel.INFO, "the migration gateway is linked to the bridge")
        is_due = time.monotonic() >= self._report_due_s
        if self._report is None or is_due:
            self._report = await asyncio.to_thread(self._api.report)
            self._report_due_s = time.monotonic() + REPORT_EVERY_S
        if self._config.dns and self._report.domain:
            await self._copy_records(self._report.name)
        if is_due:
            await self._requests.command(Prime())
            replica = self._replica
            peers = remaining(self._report.peers, unclaimed(replica.allocator.ring), replica.migration.hosts())
            hosts = (peer.label if peer.is_connected else f"{peer.label} (unreachable)" for peer in peers)
            await self._command(SetRemainingHosts(tuple(sorted(hosts))))

    async def _copy_records(self, gateway: str) -> None:
        """Copy DNS records from each network to the other."""
        entries = await asyncio.to_thread(self._api.entries)
        plan = self._copies.plan(entries, gateway, self._replica.zone.describe(), int(time.monotonic() * 1000))
        added = (NameAdd(COPIED_RECORDS, name, (address,)) for name, address in plan.add_here)
        removed = (NameRemove(COPIED_RECORDS, name, (address,)) for name, address in plan.remove_here)
        await asyncio.gather(*map(self._command, added), *map(self._command, removed))
        await asyncio.to_thread(self._api.copy_records, plan.add_at_gateway, plan.remove_at_gateway)

    async def _command(self, command: Command) -> None:
        """A refusal, as of a name that Weave Net accepts and DNS does not, concerns only that command."""
        reply = await self._requests.command(command)
        if isinstance(reply, Refusal):
            self._log(LogLevel.DEBUG, f"migration gateway: {reply.why}")

    async def _show(self, _request: web.Request) -> web.Response:
        await self._requests.command(Prime())
        entry = self.entry()
        gateway = "" if entry is None else entry.section["Gateway"]
        hosts = [(peer, self._nickname_of(peer), is_up) for peer, is_up in self._replica.migration.hosts().items()]
        free = unclaimed(self._replica.allocator.ring)
        return web.json_response({"Gateway": gateway, "Unclaimed": free, "Hosts": hosts})

    def _nickname_of(self, peer: PeerName) -> str:
        host = self._replica.facts.get(peer, peer_key(), PeerRecord)
        return peer if host is None else host.nickname

    async def _finish(self, _request: web.Request) -> web.Response:
        async with self._busy:
            reply = await self._requests.command(FinishMigration())
            if not isinstance(reply, Refusal):
                self._is_active = False
                await self._command(NameRemove(COPIED_RECORDS, "", ()))
        return answer(reply)


def gateway_netns(api: RouterApi) -> str:
    """Return the gateway's network namespace. Raises: OSError."""
    return str(gateway_process(api) / "ns/net")


def gateway_process(api: RouterApi) -> Path:
    """Return the directory in `/proc` of the process that serves the gateway's API. Raises: OSError."""
    with connected(api.address, TIMEOUT_S) as connection:
        return Path(f"/proc/{peer_pid(connection)}")
