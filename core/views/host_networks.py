"""Finds the network of each overlay address that a host has itself. Its one attachment holds all of them."""

from core.attach.exposure import host_addresses
from core.defaults import DOCKER_NETWORK
from core.facts.index import FactIndex
from core.facts.types import JoinedRecord
from core.types import Cidr, PeerName
from core.views.topology_map.networks import all_subnets


class HostNetworks:
    """The networks for one view. O(hosts) to create."""

    def __init__(self, facts: FactIndex) -> None:
        self._facts = facts
        named = {name: subnets for name, subnets in all_subnets(facts, ()).items() if name != DOCKER_NETWORK}
        self._by_subnet = {subnet: name for name, subnets in named.items() for subnet in subnets}

    def of(self, peer: PeerName) -> dict[Cidr, str]:
        """Return a host's addresses, each with the network that it has joined, or whose subnet it is exposed in."""
        joined = {record.address: record.network for _, record in self._facts.of(peer, JoinedRecord)}
        return {
            cidr: joined.get(str(cidr)) or self._by_subnet.get(str(cidr.subnet), DOCKER_NETWORK)
            for cidr in host_addresses(self._facts, peer)
        }
