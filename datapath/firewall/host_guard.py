"""Keeps the subnets in which a host is not exposed away from it and its other networks, except through its services.

These are rules and sets of the table in `datapath.firewall.nat`. Four of its chains pass new connections from our
bridge to the chain `guard`:

    exports      Those to an address of this host that no import has translated, unless they come from or go to a
                 subnet in which it serves. A named network never counts as one: it gets its own imports, and its
                 containers use exports as they use published ports, through Docker's gateway bridge, if they have one.
    prerouting   Those to an address of this host that no service has translated. Later, a connection to a port that
                 Docker publishes would look like one to a service.
    input        All but neighbour discovery.
    forward      Those that leave the bridge. With br_netfilter, frames between containers come here too, and must pass.

`guard` drops what comes from one of the subnets. It also drops what goes to one, because a container may send from an
external address to its own subnet, as a gateway does.

A kernel without CONFIG_NFT_FIB_INET cannot recognise the host's addresses in the first two. It has no services either,
so there `guard` drops translated connections too.

Connections between the overlay and Docker's bridges need DNAT in both directions, as between two Docker networks.
"""

import ipaddress
import re
from collections.abc import Iterator
from typing import NamedTuple

from core.kernel.nat_objects import NatRules
from datapath.firewall import overlay_firewall
from datapath.firewall.expressions import (
    DROP,
    IS_NEW,
    IS_NOT_TRANSLATED,
    IS_TRANSLATED,
    PROTOCOLS,
    destination,
    device,
    device_set,
    parse_ranges,
    range_set,
    source,
)
from datapath.firewall.table import Set
from datapath.firewall.writer import Listing
from datapath.netlink import bridge_addresses, bridge_pairs, interfaces

CHAIN, EXPORTS = "guard", "exports"
GUARDED, UNEXPOSED = "guarded", "unexposed"
"""The sets of the fields of `NatRules` with these names. The IP version follows."""
DOCKER_SET, DOCKER_NAME = "docker-bridges", re.compile(r"docker_gwbridge|br-[0-9a-f]{12}")


class Devices(NamedTuple):
    """What the rules depend on besides `NatRules`: the host's other bridges, and addresses that were added by hand."""

    is_unexposed_open: bool = False
    """The bridge has such an address, or is linked to another."""
    opened: tuple[str, ...] = ()
    """The subnets of `NatRules.guarded` in which the host has such an address, and none for services."""
    docker_bridges: tuple[str, ...] = ()
    """Those that are not linked to ours, sorted; none if the host admits nobody."""
    underlay_addresses: tuple[str, ...] = ()
    """The addresses of the host's other interfaces that lie in its overlay subnets, sorted."""


def read_devices(rules: NatRules, docker_bridge: str) -> Devices:
    """Return the host's present state. Raises: OSError."""
    bridge = interfaces.find(rules.bridge)
    underlay = _underlay_addresses(rules, 0 if bridge is None else bridge.index)
    if bridge is None:
        return Devices(underlay_addresses=underlay)
    linked = bridge_pairs.attached_bridges()
    _, added = bridge_addresses.assigned(bridge)
    added += (item for other in linked for item in interfaces.addresses(other.index))
    own = [ipaddress.ip_interface(item.cidr).ip for item in added]
    subnets = (cidr for cidr in rules.guarded if any(address in ipaddress.ip_network(cidr) for address in own))
    is_open, exempt = bool(added or linked), [bridge.name, *(other.name for other in linked)]
    names = (other.name for other in interfaces.interfaces(kind="bridge")) if is_open or rules.networks else ()
    dockers = (name for name in names if name not in exempt and (name == docker_bridge or DOCKER_NAME.fullmatch(name)))
    opened = tuple(cidr for cidr in subnets if cidr not in rules.closed)
    return Devices(is_open and bool(rules.unexposed), opened, tuple(sorted(dockers)), underlay)


def is_needed(rules: NatRules) -> bool:
    """Return whether the table has the chain `guard`."""
    return bool(rules.guarded or rules.unexposed)


def needs_prerouting(rules: NatRules) -> bool:
    """Return whether the table has the chains `exports` and `prerouting`. Raises: OSError."""
    return is_needed(rules) and overlay_firewall.can_match_source()


def sets(desired: NatRules, devices: Devices) -> Iterator[Set]:
    """Yield the sets."""
    if devices.docker_bridges:
        yield device_set(DOCKER_SET, devices.docker_bridges)
    if not is_needed(desired):
        return
    for name, cidrs in ((GUARDED, desired.guarded), (UNEXPOSED, desired.unexposed)):
        ranges = [f"{subnet[0]}-{subnet[-1]}" for subnet in map(ipaddress.ip_network, cidrs)]
        yield from (range_set(f"{name}{version}", version, ranges) for version in PROTOCOLS)


def rules(desired: NatRules, devices: Devices) -> Iterator[tuple[str, str]]:
    """Yield the chain and text of each rule. Raises: OSError."""
    bridge = device(desired.bridge)
    if devices.docker_bridges:
        for ours, theirs in (("iifname", "oifname"), ("oifname", "iifname")):
            yield "forward", f"{ours} {bridge} {IS_NEW} {theirs} @{DOCKER_SET} {IS_NOT_TRANSLATED} {DROP}"
    if not is_needed(desired):
        return
    is_new = f"iifname {bridge} {IS_NEW}"
    yield "input", f"{is_new} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept"
    yield "input", f"{is_new} jump {CHAIN}"
    yield "forward", f"{is_new} oifname != {bridge} jump {CHAIN}"
    if needs_prerouting(desired):
        for cidr in desired.closed:
            if cidr not in desired.guarded:
                yield EXPORTS, f"{source(cidr)} accept"
                yield EXPORTS, f"{destination(cidr)} accept"
        yield from ((chain, f"{is_new} fib daddr type local jump {CHAIN}") for chain in (EXPORTS, "prerouting"))
        yield CHAIN, f"{IS_TRANSLATED} return"
    else:
        yield "forward", f"{is_new} {IS_TRANSLATED} jump {CHAIN}"
    for cidr in devices.opened:
        yield CHAIN, f"{source(cidr)} return"
    for name in (GUARDED,) if devices.is_unexposed_open else (GUARDED, UNEXPOSED):
        for version, ip in PROTOCOLS.items():
            yield from ((CHAIN, f"{ip} {field} @{name}{version} {DROP}") for field in ("saddr", "daddr"))


def parse_subnets(listing: Listing, name: str) -> tuple[str, ...]:
    """Return the sorted subnets of `GUARDED` or `UNEXPOSED`."""
    ranges = parse_ranges(listing.elements(*(f"{name}{version}" for version in PROTOCOLS)))
    ends = (map(ipaddress.ip_address, text.split("-")) for text in ranges)
    return tuple(sorted(str(subnet) for pair in ends for subnet in ipaddress.summarize_address_range(*pair)))


def has_docker_bridges(listing: Listing, devices: Devices) -> bool:
    """Return whether the table lists exactly the present bridges of Docker."""
    return tuple(sorted(map(str, listing.elements(DOCKER_SET)))) == devices.docker_bridges


def _underlay_addresses(rules: NatRules, bridge_index: int) -> tuple[str, ...]:
    subnets = [ipaddress.ip_network(cidr) for cidr in (*rules.networks, *rules.closed)]
    own = (ipaddress.ip_interface(it.cidr).ip for it in interfaces.global_addresses() if it.index != bridge_index)
    return tuple(sorted({str(address) for address in own if any(address in subnet for subnet in subnets)}))
