"""Checks the simulator's invariant I32: a service on a named network keeps its address when it restarts on its host.

`weave compose-up` gives each service a position among its host's addresses. A container with a position must get the
same address in its network's subnet as in its previous run, unless one of the two runs found that address in use, or
the host may have lost its slot: it is ephemeral, was removed, lost its journal, or changed its ring.
"""

from typing import NamedTuple

from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.ipam.slots import SLOT_SIZE
from core.networks.claims import SUBNET_SIZE
from core.ordered_set import OrderedSet
from core.types import cidr_of
from sim.expected.state import User, Violation
from sim.simulation import Simulation
from sim.world.host import Host


class _Run(NamedTuple):
    """The start of a container at its preferred address."""

    disk: object
    cidr: str


class KeptAddressChecks:
    """Compares the addresses of a container's successive runs."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._runs: dict[tuple[int, str], _Run] = {}
        """By host and container."""
        self._contested: OrderedSet[tuple[int, str]] = OrderedSet()
        """The hosts and endpoints whose preferred address was in use while they waited for one."""

    def applied(self, host: Host) -> None:
        """Record the waiting containers whose preferred address another one has."""
        expected = self._simulation.expected
        for pending in expected.pending[host.index].values():
            user = expected.users[host.index].get(pending.user) if pending.kind == "join-network" else None
            if user is not None and self._position(host, user) and self._is_in_use(host, user):
                self._contested.add((host.index, user.endpoint))

    def joined(self, host: Host, user: User, cidr: str) -> None:
        """Check the address that a container on a named network has been given. Raises: Violation."""
        if not self._position(host, user) or (host.index, user.endpoint) in self._contested:
            return
        before = self._runs.get((host.index, user.container))
        self._runs[host.index, user.container] = _Run(host.disk.lifetime, cidr)
        if before is None or before.disk is not host.disk.lifetime or self._may_have_lost_slot(host):
            return
        # A network without running containers may get another subnet.
        if cidr_of(before.cidr).address % SUBNET_SIZE != cidr_of(cidr).address % SUBNET_SIZE:
            raise Violation(f"I32: {user.container} on {host.name} had {before.cidr}, and restarts with {cidr}")

    def _position(self, host: Host, user: User) -> int:
        """Return a container's position; 0 if it has none, or needs a second slot, which the host may not get."""
        position = self._simulation.plugin_containers[host.index][user.container].position
        return position if 0 < position <= SLOT_SIZE else 0

    def _is_in_use(self, host: Host, user: User) -> bool:
        """Return whether a host has a record of another local interface at a container's position in any slot."""
        assert host.replica is not None, "it has a pending request"
        offset = SLOT_SIZE - self._position(host, user)
        return any(
            cidr_of(text).address % SLOT_SIZE == offset
            for key, record in host.replica.facts.of(host.config.peer, AttachmentRecord)
            if record.network == user.network and read_attachment_key(key)[0] != user.endpoint
            for text in record.addresses
        )

    def _may_have_lost_slot(self, host: Host) -> bool:
        simulation = self._simulation
        is_removed = host.config.peer in simulation.called_dead or simulation.scenario.cluster
        return bool(is_removed or host.config.ephemeral_ms or simulation.scenario.allow or simulation.forks)
