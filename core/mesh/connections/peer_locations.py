"""Reads from the facts where peers may be: where other hosts see them, and which public addresses they publish.

These are pure functions. `dial_rules` decides which of the addresses are dialled.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache

from core.config import TARGETS_MAX, Config
from core.facts.index import FactIndex
from core.facts.keys import link_key, peer_key, read_link_key, underlay_key
from core.facts.types import LinkRecord, PeerRecord, UnderlayRecord
from core.mesh.connections.shared_subnets import PRIVATE
from core.mesh.transports.underlay_and_mtu import ADDRESSES_MAX, addresses_of, is_listened_on
from core.ordered_set import OrderedSet
from core.types import PORT_MAX, HostPort, PeerName, address_of, address_text, cidr_of, host_port_of, is_v4, subnet_of

ADDRESSES_PER_PEER_MAX = 4
"""Addresses of one peer that a rule tries: one per network that the peer is on."""
SPECIAL_IPV4 = ("0.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")
"""Further ranges that are not routed on the internet. Tailnets use the second. Source: RFC 6890."""
NOT_PUBLIC = (*PRIVATE, *map(subnet_of, SPECIAL_IPV4))
GLOBAL_IPV6 = subnet_of("2000::/3")
"""Source: RFC 3587."""


@lru_cache(TARGETS_MAX)
def parse_address(text: str, default_port: int = 0) -> HostPort | None:
    """Parse `host[:port]`; None if it is invalid. Facts come from other hosts, and may hold anything."""
    try:
        return host_port_of(text, default_port)
    except ValueError:
        return None


@lru_cache(TARGETS_MAX)
def is_public(host: str) -> bool:
    """Return whether a host is a numeric address that may be reachable from the internet."""
    try:
        address = address_of(host)
    except ValueError:
        return False
    return not any(address in subnet for subnet in NOT_PUBLIC) if is_v4(address) else address in GLOBAL_IPV6


def public_addresses(facts: FactIndex, config: Config, peer: PeerName, *, for_operator: bool = False) -> list[HostPort]:
    """Return a peer's public addresses in the families that this host can use, IPv4 first.

    They are those that the peer lets others dial on their own, or `for_operator` all on which it listens.
    """
    identity, underlay = facts.get(peer, peer_key(), PeerRecord), facts.get(peer, underlay_key(), UnderlayRecord)
    if identity is None or underlay is None or not 0 < identity.port <= PORT_MAX:
        return []
    cidrs = (underlay.addresses if for_operator else underlay.dialable)[:ADDRESSES_MAX]
    own = addresses_of(facts, config.peer)
    hosts = [
        address_text(address)
        for address in (cidr_of(text).address for text in cidrs if is_listened_on(text, underlay.listen_address))
        if address not in own and (config.universe is None or address not in config.universe)
        if any(is_v4(address) == is_v4(own_address) for own_address in own)
    ]
    if config.listen_address:
        hosts = [host for host in hosts if (":" in host) == (":" in config.listen_address)]
    public = sorted(filter(is_public, hosts), key=lambda host: ":" in host)
    return [HostPort(host, identity.port) for host in public[:ADDRESSES_PER_PEER_MAX]]


def reported_addresses(facts: FactIndex, me: PeerName, selected: Iterable[PeerName] | None) -> dict[str, PeerName]:
    """Return the addresses in the links of other hosts, each with the peer that is there. O(links).

    `selected` limits the peers. Links over shared subnets are ignored, because their addresses may belong to other
    machines at another site.
    """
    seen: dict[PeerName, OrderedSet[str]] = {}
    for peer, link in _links_to_all(facts, me) if selected is None else _links_to(facts, selected):
        identity = facts.get(peer, peer_key(), PeerRecord)
        if identity is None or not 0 < identity.port <= PORT_MAX or peer == me:
            continue
        host, _, _ = link.address.rpartition(":")
        # An address with an IPv6 zone is of use only to the host that reports it.
        if host and "%" not in host:
            seen.setdefault(peer, OrderedSet()).add(f"{host}:{identity.port}")
    return {
        target: peer
        for peer, targets in seen.items()
        for target in sorted(targets, key=is_ipv6_target)[:ADDRESSES_PER_PEER_MAX]
    }


def is_ipv6_target(target: str) -> bool:
    """Return whether a reported address is an IPv6 address."""
    return target.startswith("[")


def _links_to_all(facts: FactIndex, me: PeerName) -> Iterator[tuple[PeerName, LinkRecord]]:
    # In a full mesh, all hosts report the same few addresses.
    links = {
        (key, link.address.rpartition(":")[0]): link
        for writer in facts.peers()
        if writer != me
        for key, link in facts.of(writer, LinkRecord)
        if not link.by_shared_subnet
    }
    return ((read_link_key(key), link) for (key, _), link in links.items())


def _links_to(facts: FactIndex, peers: Iterable[PeerName]) -> Iterator[tuple[PeerName, LinkRecord]]:
    for peer in peers:
        for key, _ in facts.of(peer, LinkRecord):
            link = facts.get(read_link_key(key), link_key(peer), LinkRecord)
            if link is not None and not link.by_shared_subnet:
                yield peer, link
