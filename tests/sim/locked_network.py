"""A simulated network with host keys, for the tests of the network lock."""

from core.effects import Hangup
from core.replica import Replica
from sim.actions import (
    Action,
    CutPower,
    HostIndex,
    Lock,
    RemovePeers,
)
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.unit.sim.watched import SimulatedNetwork

A, B, C, D, E = map(HostIndex, range(5))
PURGE_MS = 20_000
DAY_MS = 86_400_000


class Network(SimulatedNetwork):
    """The hosts a, b and c, and the machines d and e that have not joined. Only a can never be revoked."""

    def __init__(self, *, is_locked: bool = True, **fields: object) -> None:
        founders = (
            HostSpec("a", among=(A,)),
            HostSpec("b", (A,), ring="observer"),
            HostSpec("c", (A, B), ring="observer"),
        )
        others = (HostSpec(name, starts=False, ring="observer") for name in "de")
        settings = {"kernels": False, "core": (A,), "allow": ("amnesia",), "purge_ms": PURGE_MS, **fields}
        super().__init__((*founders, *others), password=True, host_keys=True, **settings)
        self.wait(5_000)
        if is_locked:
            self.do(Lock(A))

    def do(self, *actions: Action, wait_ms: int = 8_000) -> None:
        assert all(self.perform(*actions))
        self.wait(wait_ms)

    def replica(self, host: int) -> Replica:
        replica = self.world.hosts[host].replica
        assert isinstance(replica, Replica)
        return replica

    def neighbours(self, host: int) -> str:
        """Return the nicknames of a host's neighbours."""
        links = self.replica(host).mesh.sessions.links
        return "".join(other.name for other in self.world.hosts if other.config.peer in links)

    def is_locked(self, host: int) -> bool:
        return self.replica(host).admission.access_list().is_locked

    def reply(self, host: int) -> str:
        return self.simulation.expected.replies[host][-1]

    def hangups(self, host: int) -> set[str]:
        """Return the reasons for which a host has closed connections."""
        effects = (effect for _, index, _, effects in self.history if index == host for effect in effects)
        return {effect.reason for effect in effects if isinstance(effect, Hangup)}

    def remove_and_purge(self, host: HostIndex, by: HostIndex) -> None:
        self.do(CutPower(host), wait_ms=100_000)
        self.do(RemovePeers(by, (host,), False), wait_ms=200_000)
        assert peer_name(host) not in self.replica(by).facts.peers()
