"""Checks the simulator's invariant I21: after faults end, every host knows which Docker containers are ready.

The records at each DNS server must have the state and the project that Docker has for their containers, and each
project with a container must reserve the name of its service. Each discovery socket must list exactly the attached,
running containers with shared labels.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.containers.description import READY, STARTING, STOPPED
from core.containers.listing import listed_id
from core.facts.causes import Cause
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, NameRecord
from core.replica import Replica
from sim.faults.readiness import SERVICE
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each record that differs from what Docker reports."""
    docker = simulation.docker
    # What the hosts that stay down have published is unknown.
    is_complete = len(replicas) == len(simulation.world.hosts)
    projects = {item.project: None for owner, _ in replicas for item in docker.of(owner).values() if item.project}
    for host, _ in replicas:
        answers = host.served.get(name_of(SERVICE))
        reserved = () if answers is None else answers.reserved_by
        if any(project not in reserved for project in projects) or (is_complete and len(reserved) > len(projects)):
            yield f"{host.name} reserves {SERVICE} for {list(reserved)}, not {sorted(projects)}"
    for owner, replica in replicas:
        for _, record in replica.facts.of(owner.config.peer, NameRecord):
            if record.why.cause is Cause.DNS_ADD or record.name == name_of(record.container):
                container = docker.of(owner).get(record.container) if record.why.cause is Cause.ATTACH else None
                state, project = (READY, "") if container is None else (container.state, container.project)
                yield from _differences(replicas, record, (state == READY, state == STARTING, project))
    yield from _listing_differences(simulation, replicas)


def is_ready(simulation: Simulation, host: Host, container: str) -> bool:
    """Return whether a container is ready according to Docker. One that Docker does not know is."""
    description = simulation.docker.of(host).get(container)
    return description is None or description.state == READY


def _listing_differences(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    expected = {}
    for owner, replica in replicas:
        for item in simulation.docker.of(owner).values():
            attachment = replica.facts.get(owner.config.peer, attachment_key(item.id, "ethwe"), AttachmentRecord)
            if attachment is not None and attachment.addresses and item.labels and item.state != STOPPED:
                expected[listed_id(owner.config.peer, item.id)] = (item.state, attachment.addresses)
    for host, replica in replicas:
        # A host that need not converge may still be running, and its containers may be listed.
        members = tuple(owner.config.peer.replace(":", "") for owner, _ in replicas)
        others = tuple(peer.replace(":", "") for peer in replica.mesh.next_hops if peer.replace(":", "") not in members)
        if simulation.docker.of(host):
            entries = simulation.docker.listed.get(host.index, {}).values()
            listed = {
                item.id: (item.state, tuple(cidr for _, cidr in item.addresses)) for item in entries if item.labels
            }
            if {ident: value for ident, value in listed.items() if not ident.endswith(others)} != expected:
                yield f"the discovery socket of {host.name} lists {listed}, not {expected}"


def _differences(
    replicas: list[tuple[Host, Replica]], record: NameRecord, expected: tuple[bool, bool, str]
) -> Iterator[str]:
    for host, _ in replicas:
        answers = host.served.get(record.name.lower())
        for answer in () if answers is None else answers.hosts:
            served = (answer.is_ready, answer.is_starting, answer.project)
            if answer.address == record.address and served != expected:
                yield f"{host.name} serves {record.name} as (ready, starting, project) {served}, not {expected}"
