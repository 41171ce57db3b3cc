"""Checks that simulated load-balanced ports (services) forward to their backends after faults end (invariant I13).

On every host that listens for a service, the port forwards to all healthy backends (at most `TARGETS_MAX` per address
family), and to nothing else. Backends whose containers are not ready count only if none is. A removed service has no
listener on any host.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.causes import Cause
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, NameRecord
from core.kernel.objects import ContainerAddress
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.services.listeners import TARGETS_MAX
from core.types import Address, address_of, address_text, cidr_of
from sim.checks.readiness import is_ready
from sim.expected.services import Promised, name_of
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import TOGETHER

Targets = OrderedSet[tuple[str, int]]


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each host whose services differ from the expected state."""
    services, present = simulation.expected.services, [host.index for host, _ in replicas]
    # A listener needs an address in its endpoints' subnets, whose owners may stay down or be in another ring.
    may_lack_address = len(present) < len(simulation.world.hosts) or "two-rings" in simulation.scenario.allow
    for number, promised in services.sure():
        # `joined` checks named networks. The service of a host that stays down may never have reached another.
        if promised.network or promised.host not in present:
            continue
        name, endpoints = name_of(number), _expected_targets(simulation, replicas, promised)
        for host, replica in replicas:
            status = next((item for item in replica.services.describe() if item.name == name), None)
            targets = installed_targets(host, services.port_of(number))
            if promised.is_gone:
                if status is not None or targets:
                    yield f"service {name} was removed, but {host.name} still has it"
            elif status is None:
                yield f"{host.name} does not know service {name}"
            elif not promised.listens_on(host.config.peer):
                if targets:
                    yield f"service {name} on {host.name} forwards to {sorted(targets)}, not []"
            # Without any endpoints, those on hosts that stay down may still be tried.
            elif endpoints and not _is_complete(targets, endpoints):
                lacks_address = not all(has_address_for(host, address) for address, _ in endpoints)
                if not (lacks_address and may_lack_address and status.problem):
                    yield f"service {name} on {host.name} forwards to {sorted(targets)}, not {sorted(endpoints)}"


def has_address_for(host: Host, address: str) -> bool:
    """Return whether a host has an overlay address in the subnet of an endpoint."""
    return any(address_of(address) in cidr_of(item.cidr).subnet for item in host.kernel.exposed())


def installed_targets(host: Host, port: int) -> Targets:
    """Return the endpoints to which a host's kernel forwards a port."""
    return OrderedSet(target for item in host.kernel.listeners() if item.port == port for target in item.targets)


def _expected_targets(simulation: Simulation, replicas: list[tuple[Host, Replica]], promised: Promised) -> Targets:
    healthy = [
        (target, is_ready(simulation, host, holder))
        for host, replica in replicas
        for holder, target in _healthy_endpoints(host, replica, promised.container)
    ]
    is_any_ready = any(ready for _, ready in healthy)
    return OrderedSet(target for target, ready in healthy if ready or not is_any_ready)


def _is_complete(targets: Targets, expected: Targets) -> bool:
    """Return whether the port forwards to all expected endpoints, up to the limit per address family."""
    count = 0
    for is_ipv6 in (False, True):
        family = sum((":" in address) == is_ipv6 for address, _ in expected)
        count += min(family, TARGETS_MAX)
    return len(targets) == count and all(target in expected for target in targets)


def _healthy_endpoints(host: Host, replica: Replica, container: str) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yield a host's healthy endpoints with their containers: those of one container, or of the shared DNS name.

    They are read from the host's own facts, because the response to an attach request may have been lost. I39
    takes the acknowledged ones from the world.
    """
    facts, me = replica.facts, host.config.peer
    if container:
        attachments = [
            record for key, record in facts.of(me, AttachmentRecord) if read_attachment_key(key)[0] == container
        ]
        endpoints = [(container, text.partition("/")[0]) for record in attachments for text in record.addresses]
    else:
        together = (record for _, record in facts.of(me, NameRecord) if record.name == TOGETHER)
        names = [record for record in together if record.why.cause is Cause.ATTACH]
        endpoints = [(record.container, address_text(Address(record.address))) for record in names]
    for holder, address in endpoints:
        # Another local container may have taken over the address.
        holders = {item.container: None for item in host.kernel.using(address) if isinstance(item, ContainerAddress)}
        if holder not in host.sick and holder in holders:
            yield holder, (address, 80)
