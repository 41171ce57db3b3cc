"""Builds the DNS zone from the records of all hosts, and pushes changes to the DNS server.

A name resolves to the records of all reachable hosts. An unreachable host's records are served for a few more seconds
(`core.dns.reachability_hold`), and those of a placed service are kept as a last resort (`core.dns.placed_names`). If a
host has lost its saved state, only the records that it has published since then
count, so deleted records never reappear. A container's name or a manually added name shadows a service of that name.

Records carry the readiness, Compose project and DNS group of their containers (`core.dns.record_owners`). From them,
`core.dns.resolution` selects for each client. A container's aliases outside the weave domain are only for its project.
Names on named networks are only for their members. They are stored without the domain.

`core.replica` calls `facts_changed` whenever something may have changed. Updates are incremental: only the names that a
change affects are recomputed.
"""

from collections.abc import Collection, Iterator, Mapping
from itertools import chain
from typing import TypeGuard

from core.component import Component
from core.containers.description import READY, STARTING
from core.context import Context
from core.defaults import IFNAME
from core.dns.answer_types import NETWORK_KEY_PREFIX, HostAnswer, NameAnswers, ServiceAnswer, TextAnswer
from core.dns.fqdn import TTL_MAX_S, is_within, problem_of
from core.dns.placed_names import PlacedNames
from core.dns.reachability_hold import TIMER, ReachabilityHold
from core.dns.record_owners import RecordOwners
from core.dns.records import (
    EXPORTED,
    IMPORTED,
    KINDS,
    NUMBER_MAX,
    TEXT_SIZE_MAX,
    Record,
    is_in_network,
    network_key,
    records_of,
    zone_key,
)
from core.dns.status import NameStatus
from core.dns.withheld_names import WithheldNames
from core.effects import ServeNames
from core.events import DnsServerStarted
from core.facts.causes import Mark
from core.facts.derived import Index
from core.facts.keys import attachment_key, read_link_key
from core.facts.types import AttachmentRecord, LinkRecord, MigrationRecord, NameRecord, PortRecord, TextRecord
from core.ordered_set import OrderedSet
from core.types import V4_MAPPED, Address, PeerName

ANSWERS_MAX = 1_024
"""The limit of records of one type per name. They fit comfortably into a DNS message over TCP."""


class Zone(Component):
    """All DNS records, and the state that was last pushed to the DNS server."""

    timers = (TIMER,)

    def __init__(self, context: Context) -> None:
        self._context = context
        self._hold = ReachabilityHold(context)
        self._links = context.facts.watch(LinkRecord)
        self._changed: OrderedSet[str] = OrderedSet()
        self._by_name: Index[str, Record] = Index(context.facts, KINDS, self._names_of, keeps_changes=True)
        self._owners = RecordOwners(context)
        self._placed = PlacedNames(context)
        self._withheld = WithheldNames(context)
        self._served: dict[str, NameAnswers] = {}
        self._described: dict[str, tuple[NameStatus, ...]] = {}
        """The status of names that have not changed since the last request. Monitoring polls every few seconds."""
        self._status: tuple[NameStatus, ...] | None = None
        self.reached: Collection[PeerName] = ()
        """The peers that frames reached at the last call of `facts_changed`."""
        self.connected: frozenset[PeerName] = frozenset()
        """The peers that messages reached then."""
        self._is_server_ready = False
        self.has_caught_up = False
        """This host has known all names at least once. Until then, a name without records may exist elsewhere."""
        self._is_partial_at_server = False

    @property
    def is_starting(self) -> bool:
        """Whether the records of all connected peers are served because this agent has just started."""
        return self._hold.is_starting

    @property
    def served(self) -> Mapping[str, NameAnswers]:
        """The answers for all names, by key."""
        return self._served

    def is_present(self, peer: PeerName) -> bool:
        """Return whether the records of a host are served."""
        return self._hold.is_present(peer)

    def answers(self, key: str) -> NameAnswers | None:
        """Return the answers for a name, given in lower case; None if there are none."""
        return self._served.get(key)

    def on_networks(self, name: str) -> Iterator[NameAnswers]:
        """Yield the answers for an absolute name without its network, on each named network. O(names)."""
        prefix = network_key(name)
        return (
            self._served[key] for key in self._served if key.startswith(prefix) and key.count(".", len(prefix)) == 1
        )

    def asked(self, _event: DnsServerStarted) -> None:
        """Push the whole zone to a DNS server that has just started."""
        self._is_server_ready = True
        self._send_changes()

    def facts_changed(self) -> None:
        """Process changes of facts and reachability, and push the changed records to the DNS server."""
        reached, connected = self._context.network.next_hops, self._context.network.reached
        if reached is not self.reached or connected is not self.connected:
            self.reached, self.connected = reached, connected
            for peer in self._hold.update(reached, connected):
                self._mark_changed(peer)
        for peer in self._hold.peer_facts_arrived(sorted(peer for peer in self._links if peer in connected)):
            self._mark_changed(peer)
        self._links.clear()
        self._changed.add_all((*self._by_name.take_changes(), *self._owners.refresh()))
        for peer in (*self._placed.refresh(), *self._withheld.refresh()):
            self._mark_changed(peer)
        self._send_changes()

    def timer(self, name: str) -> None:
        """Withhold the names of a peer whose hold has ended."""
        peer = self._hold.timer(name)
        if peer is not None:
            self._mark_changed(peer)
            self._send_changes()

    def describe(self) -> tuple[NameStatus, ...]:
        """Return all addresses of all names, by name, host, container and address. O(names) after a change."""
        if self._status is None:
            for key in self._by_name:
                if key not in self._described:
                    self._described[key] = self._describe(key)
            self._status = tuple(chain.from_iterable([self._described[key] for key in sorted(self._by_name)]))
        return self._status

    def _describe(self, key: str) -> tuple[NameStatus, ...]:
        return tuple(
            NameStatus(
                name=record.name + (self._context.config.domain if is_in_network(record) else ""),
                address=Address(record.address),
                container=record.container,
                peer=peer,
                ttl_s=self._ttl_s(record),
                is_present=self._hold.is_present(peer),
                why=str(record.why),
                at_ms=record.at_ms,
                state=self._owners.of(peer, record).state,
                is_last_known=self._is_last_known(key, peer, record),
            )
            for (peer, _), record in self._records_of(key)
            if isinstance(record, NameRecord) and not _in_project(record)
        )

    def _is_last_known(self, key: str, peer: PeerName, record: NameRecord) -> bool:
        """Return whether the clients of a record's project receive it although its host is unreachable."""
        answers = self._served.get(key)
        if answers is None or self._hold.is_present(peer) or not self._owners.is_placed(peer, record, self._placed):
            return False
        project = self._owners.of(peer, record).project
        return not any(host.project == project for host in answers.hosts)

    def _names_of(self, _peer: PeerName, _key: str, record: Record) -> tuple[str, ...]:
        return (zone_key(record),) if _is_valid(record) and _is_in_scope(record, self._context.config.domain) else ()

    def _mark_changed(self, peer: PeerName) -> None:
        self._changed.add_all(map(zone_key, records_of(self._context.facts, peer)))

    def _send_changes(self) -> None:
        updates = []
        for key in sorted(self._changed):
            self._described.pop(key, None)
            self._status = None
            answers = self._answers(key)
            if answers == self._served.get(key, NameAnswers(key)):
                continue
            updates.append(answers)
            if answers == NameAnswers(key):
                del self._served[key]
            else:
                self._served[key] = answers
        self._changed.clear()
        self.has_caught_up = self.has_caught_up or self._knows_all_names()
        if not self._context.config.dns:
            return
        is_full_sync, is_partial = self._is_server_ready, not self.has_caught_up
        if is_full_sync:
            updates = [self._served[key] for key in sorted(self._served)]
        if is_full_sync or updates or (self._is_partial_at_server and not is_partial):
            self._is_server_ready, self._is_partial_at_server = False, is_partial
            self._context.emit(ServeNames(tuple(updates), is_full_sync, is_partial))

    def _knows_all_names(self) -> bool:
        """Return whether this host has received the records of its peers, and knows which of those it reaches."""
        context = self._context
        if not context.in_sync or not self._has_copied_records():
            return False
        # A neighbour counts as connected only when its end of the link is published, which can follow its records.
        # A link that is held without a connection brings no records.
        neighbours = (read_link_key(key) for key, _ in context.facts.of(context.me, LinkRecord))
        return len(self.connected) > 1 or all(context.network.connection_to(peer) is None for peer in neighbours)

    def _has_copied_records(self) -> bool:
        """Return False while the records of hosts on Weave Net are missing. Its gateway's first fact follows them."""
        return not self._context.config.runs_gateway or self._context.facts.has(MigrationRecord)

    def _answers(self, key: str) -> NameAnswers:
        hosts: dict[tuple[int, str, int], HostAnswer] = {}
        services: dict[tuple[int, int, str, int], ServiceAnswer] = {}
        texts: dict[str, TextAnswer] = {}
        unreachable: list[HostAnswer] = []
        domain = self._context.config.domain
        for (peer, _), record in self._records_of(key):
            if isinstance(record, NameRecord) and self._owners.is_withheld(peer, record, self._withheld):
                continue
            if not self._hold.is_present(peer):
                if isinstance(record, NameRecord) and self._owners.is_placed(peer, record, self._placed):
                    unreachable.append(self._host_answer(peer, record))
                continue
            rank, ttl_s = int(peer != self._context.me), self._ttl_s(record)
            match record:
                case NameRecord():
                    host, identity = self._host_answer(peer, record), (rank, record.name, record.address)
                    # A name that was also added manually stays in responses, whatever the container's state.
                    if identity in hosts:
                        host = max(host, hosts[identity], key=lambda answer: answer.is_ready)
                    hosts[identity] = host
                case PortRecord():
                    service = ServiceAnswer(record.name, record.port, record.priority, record.weight, ttl_s, rank)
                    services[record.priority, rank, record.name, record.port] = service
                case TextRecord():
                    texts.update((text, TextAnswer(text, ttl_s)) for text in record.texts)
        # If two hosts have registered the same address for a name by mistake, it is returned once.
        once: dict[tuple[str, int], HostAnswer] = {}
        for (_, name, address), host in sorted(hosts.items()):
            once.setdefault((name, address), host)
        return NameAnswers(
            key,
            tuple(once.values())[:ANSWERS_MAX],
            tuple(services[endpoint] for endpoint in sorted(services))[:ANSWERS_MAX],
            tuple(texts[text] for text in sorted(texts))[:ANSWERS_MAX],
            self._owners.projects_reserving(key),
            self._owners.projects_needing(key),
            is_in_projects=bool(once) and not (key.startswith(NETWORK_KEY_PREFIX) or is_within(key, domain)),
            unreachable=tuple(unreachable[:ANSWERS_MAX]),
        )

    def _host_answer(self, peer: PeerName, record: NameRecord) -> HostAnswer:
        owner = self._owners.of(peer, record)
        return HostAnswer(
            self._with_network_name(peer, record) if is_in_network(record) else record.name,
            Address(record.address),
            self._ttl_s(record),
            rank=int(peer != self._context.me),
            is_alias=Mark.ALIAS in record.why.marks,
            is_ready=owner.state == READY,
            is_starting=owner.state == STARTING,
            project=owner.project,
            group=owner.group,
        )

    def _with_network_name(self, peer: PeerName, record: NameRecord) -> str:
        """Return `NAME.NETWORK.` with Docker's name of the network in place of its label, which may be escaped."""
        attachment = self._context.facts.get(peer, attachment_key(record.container, IFNAME), AttachmentRecord)
        name = f"{record.name.rsplit('.', 2)[0]}.{attachment.network}." if attachment is not None else ""
        return name if name and not problem_of(name) else record.name

    def _records_of(self, key: str) -> list[tuple[tuple[PeerName, str], Record]]:
        """Return the facts about a name, in order.

        If containers have the name, addresses of a service with it are left out.
        """
        records = sorted(self._by_name[key].items(), key=_writer_and_key)
        if not any(_is_service_record(record) for _, record in records):
            return records
        others = {
            record.address: None
            for (peer, _), record in records
            if isinstance(record, NameRecord) and not _is_service_record(record) and self._hold.is_present(peer)
        }
        if not others:
            return records
        return [item for item in records if not _is_service_record(item[1]) or item[1].address in others]

    def _ttl_s(self, record: Record) -> int:
        return self._context.config.dns_ttl_s if record.ttl_s < 0 else record.ttl_s


def _writer_and_key(item: tuple[tuple[PeerName, str], Record]) -> tuple[PeerName, str]:
    return item[0]


def _is_service_record(record: Record) -> TypeGuard[NameRecord]:
    return isinstance(record, NameRecord) and record.container in (EXPORTED, IMPORTED)


def _in_project(record: Record) -> bool:
    return isinstance(record, NameRecord) and Mark.PROJECT in record.why.marks


def _is_in_scope(record: Record, domain: str) -> bool:
    """Return whether a record's name fits its marks. That of a network must have room for the domain."""
    if is_in_network(record):
        return record.name.count(".") > 1 and not problem_of(record.name + domain)
    return is_within(record.name, domain) != _in_project(record)


def _is_valid(record: Record) -> bool:
    """Validate a fact, which may come from any peer."""
    if problem_of(record.name) or not -1 <= record.ttl_s <= TTL_MAX_S:
        return False
    match record:
        case NameRecord():
            return 0 < record.address < 1 << 128 and record.address != V4_MAPPED
        case PortRecord():
            numbers = (record.port, record.priority, record.weight)
            is_name = not problem_of(f"{record.service}.{record.name}")
            return is_name and record.port > 0 and all(0 <= number <= NUMBER_MAX for number in numbers)
        case TextRecord():
            return all(len(text.encode("utf-8", "replace")) <= TEXT_SIZE_MAX for text in record.texts)
