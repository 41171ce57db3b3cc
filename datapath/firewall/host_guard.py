"""Keeps the subnets in which a host is not exposed away from it and its other networks, except through its services.

These are rules and sets of the table in `datapath.firewall.nat`. Three of its chains pass new connections from our
bridge to the chain `guard`:

    prerouting   Those to an address of this host that no service has translated. Later, a connection to a port that
                 Docker publishes would look like one to a service.
    input        All but neighbour discovery.
    forward      Those that leave the bridge. With br_netfilter, frames between containers come here too, and must pass.

`guard` drops what comes from one of the subnets. It also drops what goes to one, because a container may send from an
external address to its own subnet, as a gateway does.

A kernel without CONFIG_NFT_FIB_INET cannot recognise the host's addresses in `prerouting`. It has no services either,
so there `guard` drops translated connections too.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from core.kernel.nat_objects import NatRules
from datapath.firewall import overlay_firewall, private_sources
from datapath.firewall.expressions import IS_TRANSLATED, Json, ip_field, match_address, match_device, range_set
from datapath.firewall.nftables import match
from datapath.firewall.private_sources import IS_NEW
from datapath.netlink import bridge_addresses, bridge_pairs, interfaces

CHAIN = "guard"
GUARDED, UNEXPOSED = "guarded", "unexposed"
"""The sets of the fields of `NatRules` with these names. The IP version follows."""
VERSIONS, FIELDS = (4, 6), ("saddr", "daddr")
BY_HAND = "opened by hand: "
"""The prefix of the rule comments that end with a subnet of `Lifted.guarded`."""
DISCOVERY = {"set": ["nd-neighbor-solicit", "nd-neighbor-advert"]}


class Lifted(NamedTuple):
    """How far the operator has put the host on the overlay with an address added by hand, or a linked bridge."""

    is_unexposed_open: bool = False
    guarded: tuple[str, ...] = ()
    """The subnets of `NatRules.guarded` in which the host has such an address, and none for services."""


def lifted(rules: NatRules) -> Lifted:
    """Return what the host's devices and addresses lift now. Raises: OSError."""
    bridge = interfaces.find(rules.bridge) if is_needed(rules) else None
    if bridge is None:
        return Lifted()
    linked = bridge_pairs.attached_bridges()
    _, added = bridge_addresses.assigned(bridge)
    added += (item for other in linked for item in interfaces.addresses(other.index))
    own = [ipaddress.ip_interface(item.cidr).ip for item in added]
    subnets = (cidr for cidr in rules.guarded if any(address in ipaddress.ip_network(cidr) for address in own))
    return Lifted(bool(rules.unexposed and (added or linked)), tuple(it for it in subnets if it not in rules.closed))


def is_needed(rules: NatRules) -> bool:
    """Return whether the table has the chain `guard`."""
    return bool(rules.guarded or rules.unexposed)


def needs_prerouting(rules: NatRules) -> bool:
    """Return whether the table has the chain `prerouting`. Raises: OSError."""
    return is_needed(rules) and overlay_firewall.can_match_source()


def sets(desired: NatRules) -> Iterator[Json]:
    """Yield the fields of each set."""
    for name, cidrs in ((GUARDED, desired.guarded), (UNEXPOSED, desired.unexposed)) if is_needed(desired) else ():
        ranges = [f"{subnet[0]}-{subnet[-1]}" for subnet in map(ipaddress.ip_network, cidrs)]
        yield from (range_set(f"{name}{version}", version, ranges) for version in VERSIONS)


def rules(desired: NatRules, by_hand: Lifted, drop: tuple[Json, ...]) -> Iterator[tuple[str, str, tuple[Json, ...]]]:
    """Yield the chain, comment and expressions of each rule. Raises: OSError."""
    if not is_needed(desired):
        return
    is_new = (match_device("iifname", desired.bridge), IS_NEW)
    jump, back = {"jump": {"target": CHAIN}}, {"return": None}
    is_discovery = match({"payload": {"protocol": "icmpv6", "field": "type"}}, DISCOVERY)
    yield "input", "neighbour discovery", (*is_new, is_discovery, {"accept": None})
    yield "input", "to this host", (*is_new, jump)
    yield "forward", "to other networks", (*is_new, match_device("oifname", desired.bridge, "!="), jump)
    if needs_prerouting(desired):
        to_host = match({"fib": {"result": "type", "flags": ["daddr"]}}, "local")
        yield "prerouting", "to this host", (*is_new, to_host, jump)
        yield CHAIN, "services", (IS_TRANSLATED, back)
    else:
        yield "forward", "to published ports", (*is_new, IS_TRANSLATED, jump)
    for cidr in by_hand.guarded:
        yield CHAIN, BY_HAND + cidr, (match_address("saddr", cidr), back)
    for name in (GUARDED,) if by_hand.is_unexposed_open else (GUARDED, UNEXPOSED):
        for version in VERSIONS:
            for field in FIELDS:
                yield CHAIN, f"{field} {name}{version}", (match(ip_field(field, version), f"@{name}{version}"), *drop)


def parse_subnets(items: Iterable[Json], name: str) -> tuple[str, ...]:
    """Return the sorted subnets of `GUARDED` or `UNEXPOSED`, given the listing of the table."""
    names = [f"{name}{version}" for version in VERSIONS]
    elements = (it for item in items if item.get("set", {}).get("name") in names for it in item["set"].get("elem", ()))
    ranges = (map(ipaddress.ip_address, text.split("-")) for text in map(private_sources.range_of, elements) if text)
    return tuple(sorted(str(subnet) for ends in ranges for subnet in ipaddress.summarize_address_range(*ends)))


def parse_lifted(observed: NatRules, comments: Sequence[str]) -> Lifted:
    """Return what the installed rules lift, given their comments."""
    is_open = bool(observed.unexposed) and not any(UNEXPOSED in text for text in comments)
    return Lifted(is_open, tuple(cidr for cidr in observed.guarded if BY_HAND + cidr in comments))
