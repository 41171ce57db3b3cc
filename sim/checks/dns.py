"""Checks the simulator's invariant I6: a host's DNS server resolves the records of reachable hosts, and no others.

During a run, periodic checks compare what each server resolves with the records that its host has received. They allow
a short grace period for the records of a host that has just become unreachable or has just connected. After faults end,
every registered name must resolve on all connected hosts, except an abandoned database's, and no removed name may
resolve anywhere. A container on a Docker network must then resolve the containers of that network, and no others. A
name that its own Compose project has must not resolve to another project. `sim.checks.projects` checks the names that a
host keeps for placed services.

The periodic checks take reachability from the agent, because only that makes them exact while a failure is being
detected. I30 and I40 compare the same records with the paths of the world.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from core.defaults import DOCKER_NETWORK
from core.dns.answer_types import NameAnswers
from core.dns.queriers import Querier, RelayClient
from core.dns.reachability_hold import HOLD_DOWN_MS
from core.dns.records import EXPORTED, IMPORTED, zone_key
from core.dns.resolution import Rule
from core.dns.served_names import ServedNames
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, LinkRecord, NameRecord, PortRecord, TextRecord
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import Address, Cidr, PeerName, address_text, cidr_of
from sim.expected.state import Violation
from sim.faults.docker_plugin import running
from sim.faults.projects import DATABASE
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


class _Owner(NamedTuple):
    """An address of a container that has a name."""

    cidr: Cidr
    network: str
    project: str


class _Client(NamedTuple):
    """A container that resolves names."""

    relay: RelayClient
    network: str
    project: str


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
            answered = dict.fromkeys(served_records(host))
            ours = dict.fromkeys(published_records(replica, (host.config.peer,)))
            required = {**ours, **dict.fromkeys(published_records(replica, tuple(replica.zone.reached)))}
            for record in required:
                if record not in answered and record[1] not in _abandoned(self._simulation):
                    raise Violation(f"I6: {host.name} does not resolve {record[0]} to {record[1]}, which is reachable")
            # The DNS server of a paused agent keeps serving its last records.
            held_down = tuple(peer for peer in self._lately(host) if peer not in replica.zone.reached)
            possible = {**required, **dict.fromkeys(published_records(replica, held_down))}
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
        abandoned = _abandoned(self._simulation)
        for host, replica in replicas:
            problems.extend(_orphans(host, replica))
            answered = dict.fromkeys(served_records(host))
            expected = dict.fromkeys(published_records(replica, (host.config.peer, *replica.mesh.next_hops)))
            missing = [it for it in (*expected, *promised) if it not in answered and it[1] not in abandoned]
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


def _abandoned(simulation: Simulation) -> list[str]:
    """Return the addresses of the databases on hosts that have placed theirs elsewhere. No host need resolve those."""
    by_host = (simulation.plugin_containers.get(index, {}) for index in simulation.docker.gave_up_data)
    containers = (container for of_host in by_host for container in of_host.values())
    return [it.address.partition("/")[0] for it in containers if it.created.service == DATABASE]


def _wrong_responses(simulation: Simulation, hosts: list[Host]) -> Iterator[str]:
    """Resolve the containers on Docker networks as one container of each host, network and project does."""
    containers = [
        (host, item, RelayClient.of(settings))
        for host in hosts
        for item in running(simulation, host).values()
        if (settings := simulation.docker.relays.get((host.index, item.endpoints[0].holder)))
    ]
    names: dict[str, list[_Owner]] = {}
    for _, item, client in containers:
        for name in (item.name, *item.endpoints[0].aliases):
            names.setdefault(name, []).extend(
                _Owner(cidr_of(text), item.endpoints[0].network, item.project) for text in client.cidrs
            )
    abandoned = _abandoned(simulation)
    names = {
        name: owners
        for name, owners in names.items()
        if not any(address_text(owner.cidr.address) in abandoned for owner in owners)
    }
    clients = {(host.index, item.endpoints[0].network, item.project): client for host, item, client in containers}
    for (index, network, project), client in clients.items():
        host, querier = simulation.world.hosts[index], Querier(client)
        served = ServedNames(host.config, host.served, ())
        for name, owners in names.items():
            if "." in name and network == DOCKER_NETWORK and all(owner.project != project for owner in owners):
                # An alias outside the weave domain is only for its own project.
                continue
            rule, members, _ = served.resolve(name, querier)
            found = [Address(int.from_bytes(member.address)) for member in members]
            if rule is not Rule.PRIVATE and not _is_right(_Client(client, network, project), owners, found):
                texts = [address_text(address) for address in found]
                yield f"{client.name} on {host.name} and {network} resolves {name} to {texts} by the rule {rule.name}"


def _is_right(client: _Client, owners: list[_Owner], found: list[Address]) -> bool:
    """Return whether a name resolves to a container of the client's network, and of its project if that has one."""
    # A manual record or an attached container may have the same name, and two rings may have the same address.
    neighbours = [owner for owner in owners if owner.network == client.network]
    if not neighbours:
        return not any(owner.cidr.address in found for owner in owners)
    own = [owner for owner in neighbours if owner.project == client.project]
    wanted = [owner.cidr.address for owner in own or neighbours]
    if own and any(owner.cidr.address in found and owner.cidr.address not in wanted for owner in neighbours):
        return False
    # The resolver omits an address outside the client's subnets, which the client could not reach.
    subnets = [cidr_of(text).subnet for text in client.relay.cidrs]
    is_required = any(address in subnet for address in wanted for subnet in subnets)
    return not is_required or any(address in found for address in wanted)


def _orphans(host: Host, replica: Replica) -> Iterator[str]:
    """Describe names that have outlived their containers. Workloads name only attached containers."""
    attached = {read_attachment_key(key)[0]: None for key, _ in replica.facts.of(host.config.peer, AttachmentRecord)}
    for _, record in replica.facts.of(host.config.peer, NameRecord):
        if record.container not in (*attached, EXPORTED, IMPORTED):
            yield f"{host.name} still publishes {record.name} for {record.container}, which is not attached"


def served_records(host: Host) -> Iterator[DnsRecord]:
    """Yield the records that a host's DNS server resolves, without last-known ones."""
    for key, answers in host.served.items():
        for record in answers.hosts:
            yield key, address_text(record.address)
        for service in answers.services:
            yield key, f"{service.target}:{service.port}"
        for text in answers.texts:
            yield key, text.text
        assert answers != NameAnswers(key), "names without records are removed"


def published_records(replica: Replica, peers: tuple[PeerName, ...]) -> Iterator[DnsRecord]:
    """Yield the DNS records of some peers, according to a replica's facts."""
    for peer in peers:
        for _, name in replica.facts.of(peer, NameRecord):
            yield zone_key(name), address_text(Address(name.address))
        for _, port in replica.facts.of(peer, PortRecord):
            yield f"{port.service}.{port.name}".lower(), f"{port.name}:{port.port}"
        for _, text in replica.facts.of(peer, TextRecord):
            for line in text.texts:
                yield text.name.lower(), line
