"""The twin's NAT and subnet isolation, written from the manual.

Sources: "Connections through host NAT" in `datapath.md`, `expose.md`, `services.md`, and "Subnet isolation" and
"Restrictions on all containers" in `security.md`.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator

from tests.plain_switch.host_rules import IP, server_socket
from tests.plain_switch.layout import (
    BRIDGE,
    CONTAINERS,
    ENDS,
    EXPORTS,
    FOUNDERS,
    GUESTS,
    KEEPS_CLIENTS,
    MAIN,
    SECOND,
    SERVED,
    UNDERLAY_INTERFACE,
    VERSIONS,
    Kind,
    address_of,
    containers_on,
    original_mac,
)

TRUNK, LAN_PORT = "trunk", "to-lan"
TRANSLATED, FROM_CONTAINER, PASSING = 1, 2, 4
"""Bits of the packet mark: its connection has DNAT; a local container has sent it; it is not for the host's MAC."""
SEEN_AS_HOST = 1
"""A bit of the connection mark: the host masquerades it into the overlay."""
RESERVED_MACS = (*FOUNDERS, *(name for name in CONTAINERS if ENDS[name].kind == Kind.CNI))
"""The hosts, and the containers that are never attached with another MAC address. Stories claim no other one."""
ADDRESS_FIELDS = ((4, "ip saddr", "ip daddr"), (6, "ip6 saddr", "ip6 daddr"), (4, "arp saddr ip", "arp daddr ip"))
IS_GROUP = "ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00"


def braces(items: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, items))} }}"


def lines(rules: Iterable[str]) -> str:
    return "\n    ".join(rules)


def switch_tables(host: str) -> str:
    """Return the tables of every host.

    All ports are in hairpin mode, because a translated frame may have to leave by the port on which it came. Other
    frames may not. Conntrack runs only if a rule uses it, and a later policy must know who has opened a connection.
    """
    local = containers_on(host)
    ports = (TRUNK, LAN_PORT, *(f"to-{name}" for name in (*local, *GUESTS)))
    return f"""
table inet tracking {{ chain forward {{ type filter hook forward priority 0; ct state untracked counter; }}; }}
table bridge switch {{
  chain prerouting {{ type filter hook prerouting priority -300
    iifname {braces(f'"to-{name}"' for name in local)} meta mark set {FROM_CONTAINER}
    ether daddr != {original_mac(host)} meta mark set meta mark | {PASSING}
    {lines(f'iifname "to-{name}" {rule} drop' for name in local for rule in _may_not_send(name))}
  }}
  chain hairpin {{
    meta mark & {TRANSLATED} == 0 drop
    ether saddr set {original_mac(host)}
  }}
  chain forward {{ type filter hook forward priority 100
    iifname . oifname {braces(f'"{port}" . "{port}"' for port in ports)} jump hairpin
  }}
  chain postrouting {{ type filter hook postrouting priority 400
    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
    {lines(f'oifname "to-{name}" {rule} drop' for name in local for rule in _may_not_receive(name))}
  }}
}}
"""


def gateway_tables() -> str:
    """Return the tables of an exposed host."""
    return "".join(_gateway_table(version) for version in VERSIONS)


def _gateway_table(version: int) -> str:
    ip, inside = IP[version], MAIN.cidr(version)
    own_pairs = braces(f"{address_of(name, version)} . {address_of(name, version)}" for name in SERVED)
    exports = lines(
        f"meta l4proto {{ tcp, udp }} th dport {port} dnat to {server_socket(address_of(name, version))}"
        for name, port in EXPORTS.items()
        if version == 4 or name != KEEPS_CLIENTS
    )
    mark_seen_as_host, kept_port = f"ct mark set ct mark | {SEEN_AS_HOST}", EXPORTS[KEEPS_CLIENTS]
    return f"""
table {ip} gateway {{
  chain exports {{
    {exports}
  }}
  chain prerouting {{ type nat hook prerouting priority -110
    fib daddr type local jump exports
  }}
  chain output {{ type nat hook output priority -110; fib daddr type local jump exports; }}
  chain translated {{ type filter hook prerouting priority -90
    ct status dnat meta mark set meta mark | {TRANSLATED}
  }}
  chain forward {{ type filter hook forward priority -10
    iifname "{UNDERLAY_INTERFACE}" oifname "{BRIDGE}" ct direction original {ip} daddr != {inside} drop
    ct direction reply accept
    iifname "{UNDERLAY_INTERFACE}" ct status dnat meta l4proto {{ tcp, udp }} ct original proto-dst {kept_port} accept
    meta mark & {PASSING} != 0 accept
    {ip} daddr != {inside} accept
    {ip} saddr != {inside} {mark_seen_as_host}
    ct status dnat meta mark & {FROM_CONTAINER} == 0 {mark_seen_as_host}
  }}
  chain postrouting {{ type nat hook postrouting priority 90
    ct mark & {SEEN_AS_HOST} != 0 masquerade
    ct status dnat {ip} saddr . {ip} daddr {own_pairs} masquerade
    {ip} saddr {inside} oifname != "{BRIDGE}" masquerade
  }}
}}
"""


def _may_not_send(container: str) -> Iterator[str]:
    yield f"ether saddr {braces(original_mac(name) for name in RESERVED_MACS if name != container)}"
    for version, source, destination in ADDRESS_FIELDS:
        for cidr in _other_subnets(container, version):
            yield from (f"{source} {cidr}", f"{destination} {cidr}")
    yield from map(_solicits, _other_subnets(container, 6))
    yield from _outside_own_subnets(container)


def _solicits(cidr: str) -> str:
    """Match a neighbour solicitation whose target is in a subnet. nftables 1.0.6 has no name for that field."""
    subnet = ipaddress.IPv6Network(cidr)
    prefix = int(subnet.network_address) >> (128 - subnet.prefixlen)
    return f"icmpv6 type nd-neighbor-solicit @th,64,{subnet.prefixlen} {prefix:#x}"


def _may_not_receive(container: str) -> Iterator[str]:
    for version, source, _ in ADDRESS_FIELDS:
        yield from (f"{source} {cidr}" for cidr in _other_subnets(container, version))
    for version in VERSIONS:
        own = _own_subnets(container, version)
        yield f"{IS_GROUP} {IP[version]} saddr != {braces(own)}" if own else f"{IS_GROUP} ether type {IP[version]}"
    yield from _outside_own_subnets(container)


def _outside_own_subnets(container: str) -> Iterator[str]:
    """Outside the default subnet, one address of each packet must be in a subnet of the container."""
    for version, source, destination in ADDRESS_FIELDS if MAIN not in ENDS[container].subnets else ():
        own = braces(_own_subnets(container, version))
        yield f"{source} != {own} {destination} != {own}"


def _own_subnets(container: str, version: int) -> list[str]:
    end = ENDS[container]
    return [subnet.cidr(version) for subnet in end.subnets if version in end.versions]


def _other_subnets(container: str, version: int) -> list[str]:
    cidrs = (subnet.cidr(version) for subnet in (MAIN, SECOND))
    return [cidr for cidr in cidrs if cidr not in _own_subnets(container, version)]
