"""Looks in a container's network namespace for the addresses and routes of a CNI result, for the command CHECK."""

from __future__ import annotations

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
    yield from (f"route {to}" for to, gateway in routes if not _has_route(link.index, to, gateway))


def _has_route(index: int, to: str, gateway: str) -> bool:
    """The kernel accepts one route per destination, so that of another interface also counts, with any gateway."""
    destination = ipaddress.ip_network(to)
    family = socket.AF_INET if destination.version == 4 else socket.AF_INET6
    candidates = (
        interfaces.routes_overlapping(destination) if destination.prefixlen else interfaces.default_routes(family, 0)
    )
    return any(
        route.destination == destination and (route.index != index or gateway in ("", route.gateway))
        for route in candidates
    )
