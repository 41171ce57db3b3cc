"""Tracks the addresses at which hosts must remember each other, because they have been connected there."""

from sim.world.host import Host
from sim.world.tcp_connections import Network

MET_US = 10_000_000
"""After this long, a connection is a link, and is in the journals of both hosts."""


class KnownAddresses:
    """By the journals of two hosts, the address at which the first has last seen the second."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._addresses: dict[tuple[object, object], str] = {}

    def connected(self, one: Host, other: Host, for_us: int) -> None:
        """Record that two working hosts have been connected for some time."""
        for near, far in ((one, other), (other, one)) if for_us >= MET_US else ():
            if far.replica is not None and near.disk.head(far.replica.facts.me) is not None:
                self._addresses[near.disk.lifetime, far.disk.lifetime] = self.address_seen(far, near)

    def get(self, host: Host, other: Host) -> str:
        """Return the address at which a host has last seen another; empty if it has not."""
        return self._addresses.get((host.disk.lifetime, other.disk.lifetime), "")

    def address_seen(self, host: Host, by: Host) -> str:
        """Return the address at which a connected host sees another now."""
        network = self._network
        is_public = any(connection.is_public for connection in network.between(host.index, by.index))
        if is_public and host.index in network.lans.servers:
            return network.addresses.public(host.index)
        return network.address_seen(host.index, by.index)
