"""Executes `weave service` commands, which manage load-balanced ports: validates each, and publishes it to all hosts.

Validation uses only this host's view. If two commands run concurrently on different hosts, the definition with the
higher revision number wins, and any resulting conflict is reported in the service's status.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from core.context import Context
from core.dns.fqdn import problem_of
from core.events import ServiceBind, ServiceRemove, ServiceSet
from core.facts.keys import read_link_key, service_key
from core.facts.types import LinkRecord, ServiceRecord, gone, put
from core.formats.numbers import whole_number
from core.ipam.peer_names import PeerLabels
from core.ordered_set import OrderedSet
from core.services.health_checks import NONE, TCP
from core.services.name_conflicts import conflicting_names
from core.services.registry import EXPORT, IMPORT, PROTOCOLS, REMOVED, TARGETS_MAX, ServiceRegistry
from core.services.target import HOST_SIZE_MAX, Target, target_of
from core.types import PORT_MAX, PeerName, RequestId
from crdt.fact import FACT_BODY_SIZE_MAX

SERVICES_MAX = 4096
"""Services in the whole network."""
REMOVED_MAX = 1024
"""How many removed services a host remembers, so that a returning host cannot resurrect them."""
NAME_SIZE_MAX = 62
"""Characters. `_<name>` must be a DNS label, too."""
ALL = "all"
HOSTS_MAX = 128
"""Hosts that one service may name."""


class Problem(ValueError):
    """A command is invalid. The message explains why and what to do."""


class Commands:
    """The commands of this host. Nothing else writes facts about services."""

    def __init__(self, context: Context, registry: ServiceRegistry) -> None:
        self._context = context
        self._registry = registry

    def perform(self, request: RequestId, command: ServiceSet | ServiceBind | ServiceRemove) -> None:
        """Execute a command.

        Respond once it is on disk, with a warning if there is one, or reject it with the reason.
        """
        self._registry.refresh()
        try:
            match command:
                case ServiceSet():
                    record = self._record_set(command)
                case ServiceBind():
                    record = self._record_bound(command)
                case ServiceRemove():
                    record = self._record_removed(command)
        except ValueError as error:
            self._context.refuse(request, str(error))
            return
        self.write(record)
        for old in self._registry.removed()[:-REMOVED_MAX]:
            self.forget(old)
        other = (
            conflicting_names(self._context, (record,)).get(record.name) if isinstance(command, ServiceSet) else None
        )
        what = f"{record.name} resolves to {other}, not to this service"
        self._context.answer(request, f"{what}\n" if other else "")

    def write(self, record: ServiceRecord) -> None:
        """Write a service."""
        self._context.write(put(service_key(record.name), record))

    def forget(self, record: ServiceRecord) -> None:
        """Delete this host's fact about a service: another host has a newer one, or none is needed any more."""
        self._context.write(gone(service_key(record.name), ServiceRecord))

    def _record_set(self, command: ServiceSet) -> ServiceRecord:
        name = command.name.lower()
        if "." in name or len(name) > NAME_SIZE_MAX or problem_of(f"{name}."):
            raise Problem(
                f"{command.name[:64]!r} is not a valid service name: use 1 to {NAME_SIZE_MAX} letters, digits, '-' or "
                "'_'"
            )
        if self._registry.get(name) is None and sum(1 for _ in self._registry.all()) >= SERVICES_MAX:
            raise Problem(f"too many services (limit {SERVICES_MAX}); remove some with 'weave service rm'")
        number, _, protocol = command.port.partition("/")
        protocol = (protocol or "tcp").lower()
        if protocol not in PROTOCOLS or (number and not _is_port(number)):
            raise Problem(
                f"{command.port!r} is not a valid port: use 1 to {PORT_MAX}, followed by /udp unless it is TCP"
            )
        targets = _targets(command.targets or ((name,) if command.kind == EXPORT else ()), int(number or 0))
        port = int(number) if number else targets[0].port
        check = command.check or (TCP if protocol == "tcp" else NONE)
        if check == TCP and protocol != "tcp":
            raise Problem(f"a {protocol} service cannot use a TCP health check; specify a program, or 'none'")
        if "/" in check or check.startswith(".") or not check.isprintable() or len(check) > 64:
            raise Problem(
                f"{check[:64]!r} is not a valid check: 'tcp', 'none', or the name of a program in the hosts' checks.d"
            )
        hosts = self._hosts(command.hosts)
        before = self._registry.newest(name)
        revision, at_ms = (before.revision if before else 0) + 1, self._context.at.wall_ms
        texts = tuple(str(target) for target in targets)
        record = ServiceRecord(name, revision, command.kind, protocol, port, hosts, texts, (), check, at_ms)
        self._refuse_clash(record)
        self._refuse_loop(record)
        if record.kind == IMPORT and (before is None or before.kind != IMPORT):
            self._refuse_taken(record)
        return record

    def _record_bound(self, command: ServiceBind) -> ServiceRecord:
        before = self._known(command.name)
        texts = tuple(str(target) for target in _targets(command.targets, before.port))
        if texts == before.targets:
            return before
        record = self._next(before, targets=texts, former=before.targets)
        self._refuse_loop(record)
        return record

    def _record_removed(self, command: ServiceRemove) -> ServiceRecord:
        before = self._known(command.name)
        return self._next(before, kind=REMOVED, hosts=(), targets=(), former=())

    def drop_former_targets(self, record: ServiceRecord) -> None:
        """Write a revision of the service without its former targets."""
        self.write(self._next(record, former=()))

    def _known(self, name: str) -> ServiceRecord:
        record = self._registry.get(name.lower())
        if record is None:
            raise Problem(f"there is no service {name[:64]!r}; see 'weave service ls'")
        return record

    def _next(self, before: ServiceRecord, **changes: Any) -> ServiceRecord:
        # Any: fields of the record.
        return replace(before, revision=before.revision + 1, at_ms=self._context.at.wall_ms, **changes)

    def _hosts(self, texts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the peers that have these names; an empty tuple stands for all hosts."""
        if ALL in texts:
            return ()
        labels, peers = PeerLabels(self._context), OrderedSet[str]()
        for text in texts or (self._context.me,):
            matches = [peer for peer in self._context.facts.peers() if peer == text] or labels.named(text)
            if len(matches) != 1:
                what = "several hosts are" if matches else "no host is"
                raise Problem(f"{what} named {text[:64]!r}; see 'weave status peers', and use the peer name")
            peers.add(matches[0])
        if len(peers) > HOSTS_MAX:
            raise Problem(f"too many hosts: {len(peers)} (limit {HOSTS_MAX}); use 'all'")
        return tuple(sorted(peers))

    def _refuse_taken(self, record: ServiceRecord) -> None:
        """Raise a Problem if an import's name already resolves to something else."""
        other = conflicting_names(self._context, (record,)).get(record.name)
        if other:
            raise Problem(f"{record.name} already resolves to {other}; choose another name for the import")

    def _refuse_clash(self, record: ServiceRecord) -> None:
        """Raise a Problem if another service has the same port on one of the hosts."""
        for other in self._registry.all():
            is_same = (other.kind, other.protocol, other.port) == (record.kind, record.protocol, record.port)
            is_together = not other.hosts or not record.hosts or any(host in other.hosts for host in record.hosts)
            if is_same and is_together and other.name != record.name:
                raise Problem(
                    f"port {record.port}/{record.protocol} is already used by service {other.name} on the same hosts; "
                    f"choose another port, or remove that service with 'weave service rm {other.name}'"
                )

    def _refuse_loop(self, record: ServiceRecord) -> None:
        """Raise a Problem if a service would forward to itself, directly or through other services.

        O(services and their targets), because each service is visited once.
        """
        services = {other.name: other for other in self._registry.all()} | {record.name: record}
        graph = _ServiceGraph(services, self._peers_by_address())
        referrers, waiting = {record.name: ""}, [record.name]
        while waiting:
            name = waiting.pop()
            successors = graph.of(services[name])
            if record.name in successors:
                path = [record.name]
                while name:
                    path.append(name)
                    name = referrers[name]
                raise Problem(
                    f"{record.name} would forward to itself ({' -> '.join(reversed(path))}); nothing was changed"
                )
            for other in reversed(successors):
                if other not in referrers:
                    referrers[other] = name
                    waiting.append(other)

    def _peers_by_address(self) -> dict[str, PeerName]:
        """Return the peers by their addresses in the underlay, as links report them."""
        peers: dict[str, PeerName] = {}
        for _, key, link in self._context.facts.all(LinkRecord):
            peers[link.address.rpartition(":")[0].strip("[]")] = read_link_key(key)
        return peers


class _ServiceGraph:
    """The graph of services whose targets are services themselves."""

    def __init__(self, services: Mapping[str, ServiceRecord], peers_by_address: Mapping[str, PeerName]) -> None:
        self._services = services
        self._peers_by_address = peers_by_address
        self._exports: dict[tuple[str, int], list[ServiceRecord]] = {}
        for service in services.values():
            if service.kind == EXPORT:
                self._exports.setdefault((service.protocol, service.port), []).append(service)

    def of(self, service: ServiceRecord) -> list[str]:
        """Return the sorted names of the services that a service forwards to."""
        successors: OrderedSet[str] = OrderedSet()
        for target in map(target_of, service.targets):
            if service.kind == EXPORT:
                other = self._services.get(target.host.partition(".")[0].lower())
                if other is not None and other.kind == IMPORT and other.port == target.port:
                    successors.add(other.name)
                continue
            peer = self._peers_by_address.get(target.host)
            if peer is not None:
                exports = self._exports.get((service.protocol, target.port), ())
                successors.add_all(other.name for other in exports if not other.hosts or peer in other.hosts)
        return sorted(successors)


def _targets(texts: tuple[str, ...], port: int) -> tuple[Target, ...]:
    """Parse targets and drop repeated ones. Raises: ValueError."""
    if not 0 < len(texts) <= TARGETS_MAX:
        raise Problem(f"a service needs 1 to {TARGETS_MAX} targets, not {len(texts)}")
    targets = tuple(dict.fromkeys(target_of(text, port) for text in texts))
    assert TARGETS_MAX * 2 * (HOST_SIZE_MAX + 8) + HOSTS_MAX * 20 < FACT_BODY_SIZE_MAX, "they fit into one fact"
    return targets


def _is_port(text: str) -> bool:
    return whole_number(text, 1, PORT_MAX) is not None
