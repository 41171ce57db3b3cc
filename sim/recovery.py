"""Measures the time from a run's last repair until its hosts have converged, for the report.

The last repair is the last step that is not a user's request, or the end of faults if some fault lasts until then. This
module only reads the world, so it never changes a run. It looks at less than the invariants do (I8): the hosts hold the
same facts and have routes to each other, and no request is waiting without a reason.
"""

from core.replica import Replica
from sim.checks.address_requests import AddressRequestChecks
from sim.simulation import Simulation

POLL_US = 100_000
POLLS_PER_DELAY = 200
"""The interval grows with the time since the repair, to this fraction of it."""


class RecoveryTimer:
    """Polls the hosts from each repair until they have converged."""

    def __init__(self, simulation: Simulation, requests: AddressRequestChecks) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._requests = requests
        self._repaired_us: int | None = None
        self._converged_us: int | None = None
        self._is_polling = False

    def restart(self) -> None:
        """Record that the world has changed now."""
        self._repaired_us, self._converged_us = self._world.now_us, None
        if not self._is_polling:
            self._is_polling = True
            self._world.schedule(POLL_US, self._poll)

    def stop(self) -> int | None:
        """Return the milliseconds that it took, given that the hosts have converged by now; None without a repair."""
        if self._converged_us is None:
            self._converged_us = self._world.now_us
        return None if self._repaired_us is None else (self._converged_us - self._repaired_us) // 1000

    def _poll(self) -> None:
        assert self._repaired_us is not None, "a repair starts the polls"
        if self._converged_us is None and self._has_converged():
            self._converged_us = self._world.now_us
        self._is_polling = self._converged_us is None
        if self._is_polling:
            self._world.schedule(max(POLL_US, (self._world.now_us - self._repaired_us) // POLLS_PER_DELAY), self._poll)

    def _has_converged(self) -> bool:
        members = [self._world.hosts[index] for index in self._simulation.scenario.members()]
        replicas = [host.replica for host in members if isinstance(host.replica, Replica)]
        if len(replicas) < len(members) or len({replica.store.digest.root: None for replica in replicas}) > 1:
            return False
        for host, replica in zip(members, replicas, strict=True):
            if any(other.config.peer not in replica.mesh.next_hops for other in members if other is not host):
                return False
            if len(members) > 1 and not replica.mesh.sessions.links:
                return False
        return not any(self._requests.has_unanswered(host) for host in members)
