"""Looks in a container's network namespace for the addresses and routes of a CNI result, for the command CHECK."""

import ipaddress
import socket
from collections.abc import Iterator, Sequence

from datapath.netlink import interfaces
from datapath.netns import run_in


def missing(netns: str, ifname: str, cidrs: Sequence[str], routes: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Describe what a container lacks. `routes` are destinations with gateways, which may be empty. Raises: OSError."""
    return run_in(netns, lambda: tuple(_missing(ifname, cidrs, routes)))


def _missing(ifname: str, cidrs: Sequence[str], routes: Sequence[tuple[str, str]]) -> Iterator[str]:
    link = interfaces.find(ifname)
    if link is None:
        yield f"interface {ifname}"
        return
    present = [address.cidr for address in interfaces.addresses(link.index)]
    yield from (f"address {cidr}" for cidr in cidrs if cidr not in present)
    gateways: dict[str, list[str]] = {}
    for to, gateway in routes:
        gateways.setdefault(to, []).append(gateway)
    yield from (f"route {to}" for to in gateways if not _has_route(link.index, to, gateways[to]))


def _has_route(index: int, to: str, gateways: Sequence[str]) -> bool:
    """The kernel accepts one route per destination, so any route counts that may have kept ADD from adding its own.

    That is a route through another of the listed gateways, that of another interface, or that of a connected subnet.
    """
    destination = ipaddress.ip_network(to)
    family = socket.AF_INET if destination.version == 4 else socket.AF_INET6
    candidates = (
        interfaces.routes_overlapping(destination) if destination.prefixlen else interfaces.default_routes(family, 0)
    )
    return any(
        route.index != index
        or route.protocol == interfaces.RTPROT_KERNEL
        or "" in gateways
        or route.gateway in gateways
        for route in candidates
        if route.destination == destination
    )
