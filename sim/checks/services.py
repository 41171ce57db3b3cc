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
from core.kernel.nat_objects import Services
from core.kernel.objects import ContainerAddress
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.services.listeners import TARGETS_MAX
from core.types import Address, address_of, address_text, cidr_of
from sim.checks.readiness import is_ready
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import TOGETHER

Targets = OrderedSet[tuple[str, int]]


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each host whose services differ from the expected state."""
    services = simulation.expected.services
    present = {host.index: None for host, _ in replicas}
    # A listener needs an address in its endpoints' subnets, whose owners may stay down or be in another ring.
    may_lack_address = len(present) < len(simulation.world.hosts) or "two-rings" in simulation.scenario.allow
    for number, promised in services.sure():
        if promised.network:
            # `sim.checks.joined` checks it.
            continue
        if promised.host not in present:
            # The service may never have reached another host.
            continue
        healthy = [
            (target, is_ready(simulation, host, holder))
            for host, replica in replicas
            for holder, target in _healthy_endpoints(host, replica, promised.container)
        ]
        is_any_ready = any(ready for _, ready in healthy)
        expected = OrderedSet(target for target, ready in healthy if ready or not is_any_ready)
        for host, replica in replicas:
            service = next((item for item in replica.services.describe() if item.name == f"s{number}"), None)
            targets = _installed_targets(host, services.port_of(number))
            if promised.is_gone:
                if service is not None or targets:
                    yield f"service s{number} was removed, but {host.name} still has it"
                continue
            if service is None:
                yield f"{host.name} does not know service s{number}"
                continue
            if service.hosts and host.config.peer not in service.hosts:
                expected_here: Targets = OrderedSet()
            elif service.problem and may_lack_address and not _is_exposed_for(host, expected):
                continue
            elif not expected:
                # Endpoints on hosts that stay down may still be tried when there are no others.
                continue
            else:
                expected_here = expected
            if not _is_complete(targets, expected_here):
                yield f"service s{number} on {host.name} forwards to {sorted(targets)}, not {sorted(expected_here)}"


def _is_exposed_for(host: Host, targets: Targets) -> bool:
    subnets = [cidr_of(item.cidr).subnet for item in host.kernel.exposed()]
    return all(any(address_of(text) in subnet for subnet in subnets) for text, _ in targets)


def _is_complete(targets: Targets, expected: Targets) -> bool:
    """Return whether the port forwards to all expected endpoints, up to the limit per address family."""
    count = 0
    for is_ipv6 in (False, True):
        family = sum((":" in address) == is_ipv6 for address, _ in expected)
        count += min(family, TARGETS_MAX)
    return len(targets) == count and all(target in expected for target in targets)


def _healthy_endpoints(host: Host, replica: Replica, container: str) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yield a host's healthy endpoints with their containers: those of one container, or of the shared DNS name.

    They are read from the host's own facts, because the response to an attach request may have been lost.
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


def _installed_targets(host: Host, port: int) -> Targets:
    targets: Targets = OrderedSet()
    for item in host.kernel.observe():
        for listener in item.listeners if isinstance(item, Services) else ():
            if listener.port == port:
                targets.add_all(listener.targets)
    return targets
