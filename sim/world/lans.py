"""A model of the LANs that simulated hosts share. All LANs use the same private range, as unrelated sites often do.

Hosts on one LAN reach each other directly, without passing their NATs. A host may also have the address that a host at
another site has. Only hosts on a LAN report their underlay addresses to their agents.

A rented server also has a public address on its interface. Its private address is then reachable only from its LAN.
"""

from core.events import UnderlayChanged
from core.ordered_set import OrderedSet
from sim.world.addresses import Addresses

PREFIX = 16
"""The prefix length of the range, which contains the addresses of all hosts."""
MTU = 8_876
"""The largest MTU of containers that fits a LAN."""


class Lans:
    """The LANs of a world."""

    def __init__(self, addresses: Addresses) -> None:
        self._addresses = addresses
        self._lan_of: dict[int, str] = {}
        self._impostors: dict[tuple[str, int], int] = {}
        """By LAN and remote host: the host that has the remote host's address on that LAN."""
        self.servers: OrderedSet[int] = OrderedSet()
        """The hosts on a LAN that have a public address too. VXLAN is not modelled for that address."""
        self.unplugged: OrderedSet[int] = OrderedSet()
        """The servers whose private address accepts no new connections."""

    def join(self, host: int, lan: str, also_at: tuple[int, ...] = ()) -> None:
        """Put a host on a LAN, where it also has the addresses of the hosts `also_at`."""
        self._lan_of[host] = lan
        self._impostors.update(((lan, other), host) for other in also_at)

    def are_shared(self, one: int, other: int) -> bool:
        """Return whether two hosts are on the same LAN."""
        return one in self._lan_of and self._lan_of[one] == self._lan_of.get(other)

    def reached(self, source: int, target: int) -> int:
        """Return the host that receives what one host sends to the address of another."""
        return self._impostors.get((self._lan_of.get(source, ""), target), target)

    def dialled(self, source: int, address: str) -> int | None:
        """Return the host that receives a connection from one host to an address; None if there is no route."""
        target = self._addresses.host_at(address)
        if target is None:
            return next((server for server in self.servers if self._addresses.public(server) == address), None)
        if target in self.servers and (target in self.unplugged or not self.are_shared(source, target)):
            return None
        return self.reached(source, target)

    def underlay(self, host: int) -> UnderlayChanged | None:
        """Return the event with which an agent learns its addresses; None if the host is on no LAN."""
        cidr = f"{self._addresses.own(host)}/{PREFIX}"
        if host in self.servers:
            return UnderlayChanged((cidr, f"{self._addresses.public(host)}/32"), 0, (MTU, MTU))
        return UnderlayChanged((cidr,), 0, (MTU,)) if host in self._lan_of else None
