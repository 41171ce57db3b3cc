"""Checks the simulator's invariant I21: after faults end, every host knows which Docker containers are ready.

The records at each DNS server must have the state and the project that Docker has for their containers, and each
project with a container must reserve the name of its service. Each discovery socket must list exactly the attached,
running containers with shared labels. A container on a Docker network must have the names, policy labels and DNS relay
that follow from its last description.

Attachments are read from their host's facts, because a crash may lose the response to a request that has succeeded. I24
checks that the acknowledged ones are among them.
"""

from collections.abc import Iterator
from itertools import pairwise

from core.containers.description import PAUSED, READY, STARTING, STOPPED, UNHEALTHY, Description
from core.containers.listing import listed_id
from core.facts.causes import Cause
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, NameRecord
from core.policy.workloads import workload_of
from core.replica import Replica
from sim.faults.docker_plugin import BRIDGE, NEIGHBOUR, NEIGHBOUR_ADDRESS, PRIVATE_NAME, dns_name, running
from sim.faults.readiness import SERVICE
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of, netns_of

HOLD_DOWN_S = (0, 0, 0, 2, 4, 8, 16, 32)
"""By its failures in a row, how long a container must stay healthy before it returns (`docs/how-to/dns.md`)."""
FORGOTTEN_US = 120_000_000
"""Failures before so long a time of health no longer count."""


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
        for description in running(simulation, owner).values():
            yield from _derived_differences(simulation, owner, replica, description)
    yield from _listing_differences(simulation, replicas)


def is_ready(simulation: Simulation, host: Host, container: str) -> bool:
    """Return whether a container is ready according to Docker. One that Docker does not know is."""
    description = simulation.docker.of(host).get(container)
    return description is None or description.state == READY


def may_be_held_down(simulation: Simulation, host: Host, container: str) -> bool:
    """Return whether a container keeps failing, and has not been healthy for long enough since."""
    states, failures = simulation.docker.states.get((host.index, container), []), 0
    for (began_us, before), (ended_us, state) in pairwise(states):
        if state not in (READY, UNHEALTHY, PAUSED):
            failures = 0
        elif before == READY:
            failures = 1 if ended_us - began_us >= FORGOTTEN_US else failures + 1
    hold_down_s = HOLD_DOWN_S[min(failures, len(HOLD_DOWN_S) - 1)]
    return hold_down_s > 0 and simulation.world.now_us < states[-1][0] + hold_down_s * 1_000_000


def _derived_differences(simulation: Simulation, host: Host, replica: Replica, item: Description) -> Iterator[str]:
    """Compare what an agent has derived for a running container on a Docker network with what Docker has."""
    facts, me, holder = replica.facts, host.config.peer, item.endpoints[0].holder
    attachment = facts.get(me, attachment_key(holder, "ethwe"), AttachmentRecord)
    workload, relay = workload_of(facts, me, holder), simulation.docker.relays.get((host.index, holder))
    names = sorted({record.name: None for _, record in facts.of(me, NameRecord) if record.container == holder})
    private: dict[str, tuple[str, ...]] = {}
    if len(item.endpoints) > 1:
        others = [it for it in simulation.docker.on_networks(host).values() if it.endpoints[-1].network == BRIDGE]
        private = {other.name: () for other in others}
        private |= dict.fromkeys((NEIGHBOUR, PRIVATE_NAME), (NEIGHBOUR_ADDRESS,))
        private |= {f"{name}.{BRIDGE}": addresses for name, addresses in private.items()}
        private |= {f"{other.hostname.name}.{BRIDGE}": () for other in others if other.hostname.name}
    network = item.endpoints[0].network if item.endpoints[0].is_named else ""
    aliases = (f"{it}." if "." in it and not network else dns_name(it, network) for it in item.endpoints[0].aliases)
    own = (dns_name(name, network) for name in (item.id, item.name, item.service) if name)
    aspects = {
        "names": (names, sorted(dict.fromkeys((*own, *aliases)))),
        "network": (
            (attachment and attachment.network, relay and relay.networks),
            (network, (network,) if network else ()),
        ),
        "labels": (workload and (workload.name, workload.labels), (item.name, item.policy_labels)),
        "relay": (
            relay and (relay.netns, relay.name, relay.project, relay.cidrs, dict(relay.private_names)),
            (netns_of(holder), item.name, item.project, attachment and attachment.addresses, private),
        ),
    }
    for aspect, (found, expected) in aspects.items():
        if attachment is not None and found != expected:
            yield f"{item.id} on {host.name} has the {aspect} {found}, not {expected}"


def _listing_differences(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    expected, docker = {}, simulation.docker
    for owner, replica in replicas:
        on_networks = {item.endpoints[0].holder: item for item in running(simulation, owner).values()}
        for holder, item in (docker.of(owner) | on_networks).items():
            attachment = replica.facts.get(owner.config.peer, attachment_key(holder, "ethwe"), AttachmentRecord)
            if attachment is not None and attachment.addresses and item.labels and item.state != STOPPED:
                expected[listed_id(owner.config.peer, item.id)] = (item.name, item.state, attachment.addresses)
    # These are stopping for a while, unless their agent has missed the signal.
    signalled = [listed_id(simulation.world.hosts[index].config.peer, ident) for index, ident in docker.signalled]
    for host, replica in replicas:
        # A host that need not converge may still be running, and its containers may be listed.
        members = tuple(owner.config.peer.replace(":", "") for owner, _ in replicas)
        others = tuple(peer.replace(":", "") for peer in replica.mesh.next_hops if peer.replace(":", "") not in members)
        if docker.of(host) or docker.on_networks(host):
            listed = {
                item.id: (
                    item.name,
                    READY if item.id in signalled else item.state,
                    tuple(cidr for _, cidr in item.addresses),
                )
                for item in docker.listed.get(host.index, {}).values()
                if item.labels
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
