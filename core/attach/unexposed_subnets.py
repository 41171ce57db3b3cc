"""Decides which sources on the overlay reach only a host's services: those of the subnets in which it is not exposed.

A host that has addresses only for services admits nobody. An exposed host must admit external sources, such as the
clients of a VPN container, and those may lie in any range. So it refuses only the subnets that are in use.

A subnet inside an exposed one is admitted, because a source address does not tell its containers from the outer ones.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Sequence

from core.attach.subnet_isolation import cidrs_of
from core.facts.types import AttachmentRecord
from core.types import PeerName

EVERYBODY = ("0.0.0.0/0", "::/0")
LINK_LOCAL = "fe80::/10"
"""Subnet isolation lets only the containers of the default subnet use these addresses among themselves."""

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def uses_of(_peer: PeerName, _key: str, record: AttachmentRecord) -> Iterator[tuple[str, bool]]:
    """Yield each subnet of an attachment, and whether it is that of a named network."""
    # 0.0.0.0/0 would include all external addresses.
    return ((str(cidr.subnet), bool(record.network)) for cidr in cidrs_of(record) if cidr.prefix)


def refused_subnets(
    uses: Iterable[tuple[str, bool]], exposed: Sequence[str], joined: Iterable[str], *, is_in_default_subnet: bool
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return `NatRules.guarded` and `NatRules.unexposed`.

    `uses` are those of all attachments, `exposed` the host's open subnets, and `joined` its closed ones in named
    networks.
    """
    if not exposed:
        return _without(joined, ()), EVERYBODY
    named, others = [*joined], [] if is_in_default_subnet else [LINK_LOCAL]
    for subnet, is_named in uses:
        (named if is_named else others).append(subnet)
    return _without(named, exposed), _without(others, exposed)


def _without(subnets: Iterable[str], holes: Iterable[str]) -> tuple[str, ...]:
    """Return sorted, disjoint subnets with the addresses that are in one of `subnets`, and in none of `holes`."""
    rest: list[Network] = []
    for subnet in sorted(map(ipaddress.ip_network, subnets), key=lambda it: (it.version, int(it[0]), it.prefixlen)):
        if not rest or not _is_inside(subnet, rest[-1]):
            rest.append(subnet)
    for hole in map(ipaddress.ip_network, holes):
        rest = [part for subnet in rest for part in _parts_outside(subnet, hole)]
    return tuple(sorted(map(str, rest)))


def _parts_outside(subnet: Network, hole: Network) -> Iterator[Network]:
    if _is_inside(subnet, hole):
        return
    if _is_inside(hole, subnet):
        for half in subnet.subnets():
            yield from _parts_outside(half, hole)
    else:
        yield subnet


def _is_inside(inner: Network, outer: Network) -> bool:
    return inner.prefixlen >= outer.prefixlen and inner.network_address in outer
