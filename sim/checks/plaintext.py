"""Checks the simulator's invariant I54: a host without a password has no link to an untrusted public address.

A host that also has a password keeps the links to its members, but tells no stranger anything. Which addresses are
public and trusted follows from the scenario.
"""

from collections.abc import Sequence
from ipaddress import ip_address, ip_network

from core.effects import Effect, Send
from core.events import Event, LinkUp
from core.protocol.messages import NotAdmitted
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import PRIVATE_RANGE, STRANGER_ADDRESS


class PlaintextChecks:
    """Watches what hosts send on the connections that they must refuse."""

    def __init__(self, simulation: Simulation) -> None:
        self._scenario = simulation.scenario
        self._forbidden: dict[tuple[int, int], str] = {}
        """The remote address, by host and link. A host never reuses the number of a link."""

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """Raises: Violation."""
        if isinstance(event, LinkUp) and not event.is_sealed and self._must_refuse(host, event.remote.host):
            self._forbidden[host.index, event.link] = event.remote.host
        for effect in (it for it in effects if isinstance(it, Send)) if self._forbidden else ():
            address = self._forbidden.get((host.index, effect.link))
            if address is not None and not isinstance(effect.message, NotAdmitted):
                kind = type(effect.message).__name__
                raise Violation(f"I54: {host.name} sent {kind} to the public address {address} without a password")

    def _must_refuse(self, host: Host, address: str) -> bool:
        if ip_address(address) in ip_network(PRIVATE_RANGE) or self._scenario.hosts[host.index].trusts:
            return False
        if address == STRANGER_ADDRESS:
            return True
        return not self._scenario.trusts_underlay and not any(host.keys) and not host.config.is_node
