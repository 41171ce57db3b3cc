"""The simulated fault in which a machine on the internet tries to join without a password."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.events import LinkDown, LinkUp, Received
from core.health.problems import Problem
from core.protocol.messages import PROTOCOL_MAX, PROTOCOL_MIN, Hello
from core.types import HostPort, LinkId, PeerName
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.names import STRANGER_ADDRESS

STRANGER = PeerName("02:00:00:00:ff:ff")


@dataclass(frozen=True, slots=True)
class ConnectAsStranger(HostAction):
    """A stranger without a password connects from a public address, sends a Hello, and disconnects.

    It does not apply to a host that would fail the handshake, or that trusts the whole network.
    """

    is_impostor: bool = False
    """Whether it uses the peer name of the next host, instead of a name of its own."""
    tone = ActionCategory.FAULT
    phrases = ("a stranger connects", "strangers connect {} times")

    def apply(self, simulation: Simulation) -> bool:
        world = simulation.world
        host = world.hosts[self.host]
        if host.replica is None or host.is_paused or None not in host.keys:
            return False
        if simulation.scenario.hosts[self.host].trusts:
            return False
        host.last_link += 1
        link, life, port = LinkId(host.last_link), host.life, host.config.port
        peer = world.hosts[(self.host + 1) % len(world.hosts)].config.peer if self.is_impostor else STRANGER
        for event in (
            LinkUp(link, False, HostPort(STRANGER_ADDRESS, port), None, f"stranger-{link}"),
            Received(link, Hello(PROTOCOL_MIN, PROTOCOL_MAX, peer, "stranger", 1, 1, port, 1)),
            LinkDown(link, "EOF", Problem.CONNECTION_CLOSED),
        ):
            if host.life == life:
                world.apply(host, event)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "a stranger connects"


def intrusions(context: GeneratorContext) -> Iterator[Action]:
    """Let a stranger connect to a host, under a name of its own or under that of a member."""
    hosts = [HostIndex(host.index) for host in context.simulation.world.hosts]
    yield ConnectAsStranger(context.entropy.choice(hosts), context.entropy.choice((False, True)))
