"""Checks the simulator's invariant I24: a running container keeps its interface, its addresses and its names.

This holds from the response to the attach request, across all faults of the agent. The exceptions are:

- The container is detached, or its host is reset.
- Another process deletes or changes the interface. The agent repairs it, unless it is on a Docker network.
- An address that was assigned manually moves to another container (I12, I14).
- Its host was removed, and another host has allocated the address to a container (I2).
- A reinstalled first host replaces a provisional address (I20).
- The last copy of the host's journal is lost, which a scenario must allow.

Its DNS relay never forgets a name of the container that it shares a network of Docker's with.

`invariants` calls this module after each kernel operation, and periodically.
"""

from collections.abc import Iterator

from core.defaults import IFNAME
from core.facts.keys import attachment_key, name_key
from core.facts.types import AttachmentRecord, NameRecord
from core.kernel.objects import ContainerAddress, ContainerVeth, LibnetworkVeth, Op, Verb
from core.replica import Replica
from core.types import address_of
from sim.checks.allowed_duplicates import AllowedDuplicates
from sim.expected.state import User, Violation
from sim.faults.docker_plugin import PRIVATE_NAME, leftovers
from sim.simulation import Simulation
from sim.world.host import Host, is_managed
from sim.world.names import name_of


def operated(simulation: Simulation, host: Host, op: Op, duplicates: AllowedDuplicates) -> None:
    """Check that an operation takes nothing from a running container. Raises: Violation."""
    item = op.object
    if op.verb is not Verb.REMOVE or not isinstance(item, LibnetworkVeth | ContainerVeth | ContainerAddress):
        return
    for container, user, _ in _running(simulation, host):
        if container != item.container or (not user.endpoint and (container, item.ifname) in host.kernel.meddled):
            continue
        kept = [address for address in user.addresses if not duplicates.may_lose(host, address)]
        if isinstance(item, ContainerAddress):
            is_needed = item.cidr.partition("/")[0] in kept
        else:
            # An interface goes with its last address, unless it is Docker's.
            is_needed = bool(kept or user.endpoint)
        if is_needed:
            raise Violation(f"I24: {host.name} removes {' '.join(item.key)}, although the container is running")


def snapshot(simulation: Simulation) -> None:
    """Check that each agent that has caught up holds the records of its running containers. Raises: Violation."""
    for host, endpoint, name in simulation.docker.forgotten_names:
        if name == PRIVATE_NAME:
            raise Violation(f"I24: the DNS relay of {endpoint} on {host.name} has lost the private name {name}")
    simulation.docker.forgotten_names.clear()
    for host in simulation.world.hosts:
        replica = host.replica
        # Only the agent can tell when it has recovered its facts. I27 fails if it never does.
        if not isinstance(replica, Replica) or not replica.may_remove:
            continue
        for container, user, names in _running(simulation, host):
            if loss := _loss(replica, container, user, names):
                raise Violation(f"I24: {container} is running on {host.name}, but has lost {loss}")


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each endpoint and address of the Docker plugin that has outlived its container."""
    for host, _ in replicas:
        for names in leftovers(simulation, host):
            yield from (f"{host.name} still has {name}, which Docker has released" for name in names)


def _running(simulation: Simulation, host: Host) -> Iterator[tuple[str, User, tuple[str, ...]]]:
    """Yield the containers to which the invariant applies: the ID at the agent, the user and the DNS names."""
    if "amnesia" in simulation.scenario.allow:
        return
    for user in simulation.expected.users[host.index].values():
        if user.names:
            yield user.endpoint, user, user.names
        elif user.is_attached and user.addresses and all(is_managed(host, text) for text in user.addresses):
            yield user.name, user, (name_of(user.name),)


def _loss(replica: Replica, container: str, user: User, names: tuple[str, ...]) -> str:
    """Describe the first record of a container that is missing; empty if none is."""
    facts, me = replica.facts, replica.config.peer
    if facts.get(me, attachment_key(container, IFNAME), AttachmentRecord) is None:
        return "its interface"
    held = [cidr.address for cidr in replica.allocator.held(user.name)]
    for text in user.addresses:
        address = address_of(text)
        if address not in held and not user.network:
            return f"its address {text}"
        for name in names:
            if facts.get(me, name_key(container, name, address), NameRecord) is None:
                return f"its name {name}"
    return ""
