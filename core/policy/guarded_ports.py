"""Lists the published ports that this host's firewall guards, and names the containers behind its drops."""

from collections.abc import Iterator
from dataclasses import replace

from core.containers.published_ports import PublishedPort
from core.kernel.policy_objects import NO_SET, GuardedPorts, PolicyDrop
from core.policy.compiler import Tables
from core.policy.equivalence_classes import WorkloadId
from core.policy.model import PROTOCOLS
from core.policy.proxied_clients import Admission, client_rules
from core.types import Address, address_of, address_text


def guarded_ports(tables: Tables) -> tuple[GuardedPorts, ...]:
    """Return the rules for the published ports of all local containers. O(their ports and the admitted ranges)."""
    admissions = {admission for _, admission in _admissions(tables)}
    return tuple(map(_guarded, sorted(admissions)))


def attributed(tables: Tables, drops: tuple[PolicyDrop, ...]) -> Iterator[PolicyDrop]:
    """Yield the drops. Those at a guarded port of the host get the set, the address and the port of its container."""
    admissions = list(_admissions(tables))
    for drop in drops:
        is_at_host = drop.is_into and drop.set_id == NO_SET and not drop.reason
        yield _at_container(tables, drop, admissions) if is_at_host else drop


def _admissions(tables: Tables) -> Iterator[tuple[WorkloadId, Admission]]:
    for key in tables.local():
        published, set_id = tables.classes.workloads[key].published, tables.sets_of(key).into
        if published and set_id != NO_SET:
            rule_set = tables.sets[set_id]
            for admission in client_rules(rule_set.policies, rule_set.own_ports).admissions(published):
                yield key, admission


def _guarded(admission: Admission) -> GuardedPorts:
    ports = admission.ports
    return GuardedPorts(
        address=address_text(ports.address),
        protocol=PROTOCOLS[ports.protocol.upper()],
        host_port=ports.host_port,
        port=ports.port,
        size=ports.size,
        clients=tuple(f"{address_text(lo)}-{address_text(Address(hi - 1))}" for lo, hi in admission.clients),
        admits_host=admission.admits_host,
    )


def _at_container(tables: Tables, drop: PolicyDrop, admissions: list[tuple[WorkloadId, Admission]]) -> PolicyDrop:
    destination = address_of(drop.destination)
    for key, admission in admissions:
        ports = admission.ports
        offset = drop.port - ports.host_port
        is_its_port = PROTOCOLS[ports.protocol.upper()] == drop.protocol and 0 <= offset < ports.size
        if is_its_port and PublishedPort(*ports[:4]).listens_on(destination):
            server = next(map(address_text, tables.classes.workloads[key].addresses), drop.destination)
            return replace(drop, set_id=tables.sets_of(key).into, destination=server, port=ports.port + offset)
    return drop
