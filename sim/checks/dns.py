"""Checks the simulator's invariant I6: a host's DNS server resolves the records of reachable hosts, and no others.

During a run, periodic checks compare what each server resolves with the records that its host has received. They allow
a short grace period for the records of a host that has just become unreachable or has just connected. After faults end,
every registered name must resolve on all connected hosts, and no removed name may resolve anywhere. A container on
a Docker network must then resolve the containers of that network, and no others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from core.dns.answer_types import NameAnswers
from core.dns.queriers import Querier, RelayClient, packed_address
from core.dns.reachability_hold import HOLD_DOWN_MS
from core.dns.records import EXPORTED, IMPORTED, zone_key
from core.dns.resolution import Rule
from core.dns.served_names import ServedNames
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, LinkRecord, NameRecord, PortRecord, TextRecord
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, PeerName, address_text
from sim.expected.state import Violation
from sim.faults.docker_plugin import running
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of

DnsRecord = tuple[str, str]
"""A lower-case name, and one address, port or text that it resolves to."""
SLACK_MS = 1_000
"""Tolerance for a hold-down on its host's clock, whose rate may change in the meantime."""


@dataclass(slots=True)
class SeenPeers:
    """The peers that an agent has seen since it started."""

    links: OrderedSet[PeerName]
    """Peers whose links have changed since the last check."""
    data_plane: Collection[PeerName] = ()
    """Peers that are reachable on the data plane."""
    control_plane: frozenset[PeerName] = frozenset()
    """Peers that are reachable on the control plane."""
    lately_ms: dict[PeerName, int] = field(default_factory=dict)
    """When there was last a reason to resolve an unreachable peer's names, on the host's monotonic clock."""


class NameChecks:
    """Checks the records that DNS servers resolve."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._seen_peers: dict[int, SeenPeers] = {}

    def stepped(self, host: Host) -> None:
        """Record for which peers a host has reason to resolve names. This is cheap when nothing has changed."""
        replica = host.replica
        if not isinstance(replica, Replica):
            return
        seen_peers = self._seen_peers.get(host.index)
        if seen_peers is None:
            seen_peers = self._seen_peers[host.index] = SeenPeers(replica.facts.watch(LinkRecord))
        zone = replica.zone
        if zone.is_starting:
            now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
            seen_peers.lately_ms.update(dict.fromkeys(sorted(zone.connected), now_ms))
        if (
            zone.reached is seen_peers.data_plane
            and zone.connected is seen_peers.control_plane
            and not seen_peers.links
        ):
            return
        now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
        lost = [peer for peer in seen_peers.data_plane if peer not in zone.reached]
        connected = sorted(zone.connected - seen_peers.control_plane)
        changed = [peer for peer in seen_peers.links if peer in zone.connected]
        seen_peers.lately_ms.update(dict.fromkeys((*lost, *connected, *changed), now_ms))
        seen_peers.data_plane, seen_peers.control_plane = zone.reached, zone.connected
        seen_peers.links.clear()

    def crashed(self, host: Host) -> None:
        """Drop the state of a crashed agent."""
        self._seen_peers.pop(host.index, None)

    def snapshot(self) -> None:
        """Check the records of all DNS servers. Raises: Violation.

        A server must resolve all records of reachable hosts, and list local containers first. The records of any other
        host are tolerated for a short time (the hold-down) after that host was last reachable, or after its control
        connection has come up or changed. In the latter case, its data plane may not work yet.
        """
        for host in self._simulation.world.hosts:
            replica = host.replica
            if not isinstance(replica, Replica) or not host.is_serving:
                continue
            answered = dict.fromkeys(_served(host))
            ours = dict.fromkeys(_published(replica, (host.config.peer,)))
            required = {**ours, **dict.fromkeys(_published(replica, tuple(replica.zone.reached)))}
            for record in required:
                if record not in answered:
                    raise Violation(f"I6: {host.name} does not resolve {record[0]} to {record[1]}, which is reachable")
            # The DNS server of a paused agent keeps serving its last records.
            held_down = tuple(peer for peer in self._lately(host) if peer not in replica.zone.reached)
            possible = {**required, **dict.fromkeys(_published(replica, held_down))}
            for record in () if host.is_paused else answered:
                if record not in possible:
                    raise Violation(f"I6: {host.name} resolves {record[0]} to {record[1]}, which is not reachable")
            for answers in host.served.values():
                are_others = [(answers.key, address_text(answer.address)) not in ours for answer in answers.hosts]
                ranks = [answer.rank for answer in answers.hosts]
                if ranks != sorted(ranks) or are_others != sorted(are_others):
                    raise Violation(f"I6: {host.name} resolves {answers.key} with remote addresses before local ones")

    def _lately(self, host: Host) -> tuple[PeerName, ...]:
        """Return the peers whose hold-down has not expired on the host's clock."""
        seen_peers = self._seen_peers.get(host.index)
        now_ms = host.clock.at(self._simulation.world.now_us).mono_ms
        seen = {} if seen_peers is None else seen_peers.lately_ms
        return tuple(peer for peer, seen_ms in seen.items() if now_ms - seen_ms <= HOLD_DOWN_MS + SLACK_MS)

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> list[str]:
        """Describe the names that do not resolve as expected after faults have ended."""
        problems: list[str] = []
        promised = {
            (name_of(user.name), address): holder.name
            for holder, _ in replicas
            for user in self._simulation.expected.users[holder.index].values()
            if user.is_attached and user.addresses
            for address in user.addresses
            # Addresses can be recovered from the kernel, but names are lost with the last copy of the journal.
            if "amnesia" not in self._simulation.scenario.allow
        }
        manual_names = self._simulation.expected.names
        for holder, _ in replicas:
            promised.update((record, holder.name) for record in manual_names.promised(holder.index))
        for host, replica in replicas:
            problems.extend(_orphans(host, replica))
            answered = dict.fromkeys(_served(host))
            expected = dict.fromkeys(_published(replica, (host.config.peer, *replica.mesh.next_hops)))
            missing = [record for record in (*expected, *promised) if record not in answered]
            if missing:
                name, what = missing[0]
                problems.append(f"{host.name} does not resolve {name} to {what}")
            extra = [record for record in answered if record not in expected]
            extra += [
                record for holder, _ in replicas for record in manual_names.removed(holder.index) if record in answered
            ]
            if extra:
                name, what = extra[0]
                problems.append(f"{host.name} resolves {name} to {what}, which no reachable host publishes")
        return problems or list(_wrong_responses(self._simulation, [host for host, _ in replicas]))


def _wrong_responses(simulation: Simulation, hosts: list[Host]) -> Iterator[str]:
    """Resolve the containers on Docker networks as one container of each host and network does."""
    containers = [
        (host, item, RelayClient.of(settings))
        for host in hosts
        for item in running(simulation, host).values()
        if (settings := simulation.docker.relays.get((host.index, item.endpoints[0].holder)))
    ]
    names: dict[str, dict[str, list[bytes]]] = {}
    for _, item, client in containers:
        addresses = [packed_address(cidr.partition("/")[0]) for cidr in client.cidrs]
        for name in (item.name, *item.endpoints[0].aliases):
            names.setdefault(name, {}).setdefault(item.endpoints[0].network, []).extend(addresses)
    clients = {(host.index, item.endpoints[0].network): (host, client) for host, item, client in containers}
    for (_, network), (host, client) in clients.items():
        served, querier = ServedNames(host.config, host.served, ()), Querier(client)
        for name, by_network in names.items():
            rule, members, _ = served.resolve(name, querier)
            # A manual record or an attached container may have the same name.
            resolved = [other for other, owned in by_network.items() if any(it.address in owned for it in members)]
            is_right = network in resolved if network in by_network else not resolved
            if not is_right and rule is not Rule.PRIVATE:
                found = [address_text(Address(int.from_bytes(it.address))) for it in members]
                yield f"{client.name} on {host.name} and {network} resolves {name} to {found} by the rule {rule.name}"


def _orphans(host: Host, replica: Replica) -> Iterator[str]:
    """Describe names that have outlived their containers. Workloads name only attached containers."""
    attached = {read_attachment_key(key)[0]: None for key, _ in replica.facts.of(host.config.peer, AttachmentRecord)}
    for _, record in replica.facts.of(host.config.peer, NameRecord):
        if record.container not in (*attached, EXPORTED, IMPORTED):
            yield f"{host.name} still publishes {record.name} for {record.container}, which is not attached"


def _served(host: Host) -> Iterator[DnsRecord]:
    for key, answers in host.served.items():
        for record in answers.hosts:
            yield key, address_text(record.address)
        for service in answers.services:
            yield key, f"{service.target}:{service.port}"
        for text in answers.texts:
            yield key, text.text
        assert answers != NameAnswers(key), "names without records are removed"


def _published(replica: Replica, peers: tuple[PeerName, ...]) -> Iterator[DnsRecord]:
    """Yield the DNS records of some peers, according to a replica's facts."""
    for peer in peers:
        for _, name in replica.facts.of(peer, NameRecord):
            yield zone_key(name), address_text(Address(name.address))
        for _, port in replica.facts.of(peer, PortRecord):
            yield f"{port.service}.{port.name}".lower(), f"{port.name}:{port.port}"
        for _, text in replica.facts.of(peer, TextRecord):
            for line in text.texts:
                yield text.name.lower(), line
