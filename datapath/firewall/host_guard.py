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
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from core.kernel.nat_objects import NatRules
from datapath.firewall import overlay_firewall, private_sources
from datapath.firewall.expressions import (
    IS_NOT_TRANSLATED,
    IS_TRANSLATED,
    Json,
    ip_field,
    match_address,
    match_device,
    range_set,
)
from datapath.firewall.nftables import match
from datapath.firewall.private_sources import IS_NEW
from datapath.netlink import bridge_addresses, bridge_pairs, interfaces

CHAIN, EXPORTS = "guard", "exports"
GUARDED, UNEXPOSED = "guarded", "unexposed"
"""The sets of the fields of `NatRules` with these names. The IP version follows."""
VERSIONS, FIELDS = (4, 6), ("saddr", "daddr")
BY_HAND = "opened by hand: "
"""The prefix of the rule comments that end with a subnet of `Devices.opened`."""
DOCKER_SET, DOCKER_NAME = "docker-bridges", re.compile(r"docker_gwbridge|br-[0-9a-f]{12}")
DISCOVERY = {"set": ["nd-neighbor-solicit", "nd-neighbor-advert"]}


class Devices(NamedTuple):
    """What the rules depend on besides `NatRules`: the host's other bridges, and addresses that were added by hand."""

    is_unexposed_open: bool = False
    """The bridge has such an address, or is linked to another."""
    opened: tuple[str, ...] = ()
    """The subnets of `NatRules.guarded` in which the host has such an address, and none for services."""
    docker_bridges: tuple[str, ...] = ()
    """Those that are not linked to ours, sorted; none if the host admits nobody."""


def read_devices(rules: NatRules, docker_bridge: str) -> Devices:
    """Return the host's present state. Raises: OSError."""
    bridge = interfaces.find(rules.bridge)
    if bridge is None:
        return Devices()
    linked = bridge_pairs.attached_bridges()
    _, added = bridge_addresses.assigned(bridge)
    added += (item for other in linked for item in interfaces.addresses(other.index))
    own = [ipaddress.ip_interface(item.cidr).ip for item in added]
    subnets = (cidr for cidr in rules.guarded if any(address in ipaddress.ip_network(cidr) for address in own))
    is_open, exempt = bool(added or linked), [bridge.name, *(other.name for other in linked)]
    names = (other.name for other in interfaces.interfaces(kind="bridge")) if is_open or rules.networks else ()
    dockers = (name for name in names if name not in exempt and (name == docker_bridge or DOCKER_NAME.fullmatch(name)))
    opened = tuple(cidr for cidr in subnets if cidr not in rules.closed)
    return Devices(is_open and bool(rules.unexposed), opened, tuple(sorted(dockers)))


def is_needed(rules: NatRules) -> bool:
    """Return whether the table has the chain `guard`."""
    return bool(rules.guarded or rules.unexposed)


def needs_prerouting(rules: NatRules) -> bool:
    """Return whether the table has the chains `exports` and `prerouting`. Raises: OSError."""
    return is_needed(rules) and overlay_firewall.can_match_source()


def sets(desired: NatRules, devices: Devices) -> Iterator[Json]:
    """Yield the fields of each set."""
    if devices.docker_bridges:
        yield {"name": DOCKER_SET, "type": "ifname", "elem": list(devices.docker_bridges)}
    for name, cidrs in ((GUARDED, desired.guarded), (UNEXPOSED, desired.unexposed)) if is_needed(desired) else ():
        ranges = [f"{subnet[0]}-{subnet[-1]}" for subnet in map(ipaddress.ip_network, cidrs)]
        yield from (range_set(f"{name}{version}", version, ranges) for version in VERSIONS)


def rules(desired: NatRules, devices: Devices, drop: tuple[Json, ...]) -> Iterator[tuple[str, str, tuple[Json, ...]]]:
    """Yield the chain, comment and expressions of each rule. Raises: OSError."""
    is_new = (match_device("iifname", desired.bridge), IS_NEW)
    if devices.docker_bridges:
        for direction, ours, theirs in (("to", "iifname", "oifname"), ("from", "oifname", "iifname")):
            crosses = (match_device(ours, desired.bridge), IS_NEW, match_device(theirs, f"@{DOCKER_SET}"))
            yield "forward", f"{direction} the bridges of Docker", (*crosses, IS_NOT_TRANSLATED, *drop)
    if not is_needed(desired):
        return
    jump, back = {"jump": {"target": CHAIN}}, {"return": None}
    is_discovery = match({"payload": {"protocol": "icmpv6", "field": "type"}}, DISCOVERY)
    yield "input", "neighbour discovery", (*is_new, is_discovery, {"accept": None})
    yield "input", "to this host", (*is_new, jump)
    yield "forward", "to other networks", (*is_new, match_device("oifname", desired.bridge, "!="), jump)
    if needs_prerouting(desired):
        to_host = match({"fib": {"result": "type", "flags": ["daddr"]}}, "local")
        for cidr in (cidr for cidr in desired.closed if cidr not in desired.guarded):
            yield from ((EXPORTS, f"{it} serves {cidr}", (match_address(it, cidr), {"accept": None})) for it in FIELDS)
        yield from ((chain, "to this host", (*is_new, to_host, jump)) for chain in (EXPORTS, "prerouting"))
        yield CHAIN, "services", (IS_TRANSLATED, back)
    else:
        yield "forward", "to published ports", (*is_new, IS_TRANSLATED, jump)
    for cidr in devices.opened:
        yield CHAIN, BY_HAND + cidr, (match_address("saddr", cidr), back)
    for name in (GUARDED,) if devices.is_unexposed_open else (GUARDED, UNEXPOSED):
        for version in VERSIONS:
            for field in FIELDS:
                yield CHAIN, f"{field} {name}{version}", (match(ip_field(field, version), f"@{name}{version}"), *drop)


def parse_subnets(items: Iterable[Json], name: str) -> tuple[str, ...]:
    """Return the sorted subnets of `GUARDED` or `UNEXPOSED`, given the listing of the table."""
    elements = _elements(items, [f"{name}{version}" for version in VERSIONS])
    ranges = (map(ipaddress.ip_address, text.split("-")) for text in map(private_sources.range_of, elements) if text)
    return tuple(sorted(str(subnet) for ends in ranges for subnet in ipaddress.summarize_address_range(*ends)))


def parse_devices(observed: NatRules, items: Iterable[Json], comments: Sequence[str]) -> Devices:
    """Return the state for which the table was written, given its listing and the comments of its rules."""
    is_open = bool(observed.unexposed) and not any(UNEXPOSED in text for text in comments)
    opened = tuple(cidr for cidr in observed.guarded if BY_HAND + cidr in comments)
    return Devices(is_open, opened, tuple(sorted(map(str, _elements(items, [DOCKER_SET])))))


def _elements(items: Iterable[Json], names: Sequence[str]) -> Iterator[object]:
    return (it for item in items if item.get("set", {}).get("name") in names for it in item["set"].get("elem", ()))
