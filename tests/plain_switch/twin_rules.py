"""The twin's NAT and subnet isolation, written from the manual.

Sources: "Connections through host NAT" in `datapath.md`, `expose.md`, `services.md`, and "Subnet isolation" and
"Restrictions on all containers" in `security.md`.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from itertools import product

from tests.plain_switch.host_rules import IP, server_socket
from tests.plain_switch.layout import (
    BRIDGE,
    CONTAINERS,
    ENDS,
    EXPORTS,
    FOUNDERS,
    GUESTS,
    HOSTS,
    INNER,
    KEEP_CLIENTS,
    MAIN,
    OUTSIDE,
    ROUTED,
    ROUTER,
    SECOND,
    SERVED,
    SUBNETS,
    UNDERLAY_INTERFACE,
    VERSIONS,
    Kind,
    addresses_of,
    containers_on,
    exported_versions,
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
IS_IP_OR_ARP = "ether type { ip, ip6, arp }"
_KEPT_PORTS = ", ".join(str(EXPORTS[name]) for name in KEEP_CLIENTS)
IS_FOR_KEPT_EXPORT = f"ct status dnat meta l4proto {{ tcp, udp }} ct original proto-dst {{ {_KEPT_PORTS} }}"
UNCONFIGURED = {4: ("0.0.0.0", "169.254.0.0/16"), 6: ("::", "fe80::/10")}
"""The source addresses of DHCP and of link-local traffic."""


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
    {lines(f"{match} accept" for name in local for match in _awaits_source_nat(name))}
    {lines(f'oifname "to-{name}" {rule} drop' for name in local for rule in _may_not_receive(name))}
  }}
}}
"""


def non_ip_table(host: str, attached_macs: Mapping[str, str]) -> str:
    """Return the table that keeps non-IP and tagged frames in the subnets of the container that was attached with
    their source address. Those from any other address are in the default subnet."""
    sending, receiving = [], []
    for name in containers_on(host):
        subnets = ENDS[name].subnets
        members = [mac for other, mac in attached_macs.items() if any(it in subnets for it in ENDS[other].subnets)]
        if MAIN in subnets:
            strangers = [mac for mac in attached_macs.values() if mac not in members]
            receiving.append(f'oifname "to-{name}" ether saddr {braces(strangers)} drop')
        else:
            sending.append(f'iifname "to-{name}" ether saddr != {attached_macs[name]} drop')
            receiving.append(f'oifname "to-{name}" ether saddr != {braces(members)} drop')
    return f"""
add table bridge non-ip
delete table bridge non-ip
table bridge non-ip {{
  chain prerouting {{ type filter hook prerouting priority -300
    {lines((f"{IS_IP_OR_ARP} accept", *sending))}
  }}
  chain postrouting {{ type filter hook postrouting priority 400
    {lines((f"{IS_IP_OR_ARP} accept", *receiving))}
  }}
}}
"""


def gateway_tables(host: str) -> str:
    """Return the tables of an exposed host, without any exports."""
    return "".join(_gateway_table(host, version) for version in VERSIONS)


def unexposed_subnets_table(*, is_in_inner: bool) -> str:
    """Return the table of an exposed host without a linked bridge. In IPv4, `INNER` lies inside an exposed subnet."""
    sources = [f"{IP[version]} saddr {SECOND.cidr(version)}" for version in VERSIONS]
    sources += [] if is_in_inner else [f"ip6 saddr {INNER.cidr(6)}"]
    return f"""
table inet unexposed {{ chain input {{ type filter hook input priority -20
    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
    {lines(f'iifname "{BRIDGE}" {source} ct state != {{ established, related }} drop' for source in sources)}
}}; }}
"""


def closed_subnet_table() -> str:
    """Return the table of a host that has an address in `INNER` only for exports. It forwards nothing else there."""
    from_outside = f'iifname "{UNDERLAY_INTERFACE}" ct direction original ct status & dnat == 0'
    return f"""
table inet closed {{ chain forward {{ type filter hook forward priority -20
    {lines(f"{from_outside} {IP[version]} daddr {INNER.cidr(version)} drop" for version in VERSIONS)}
}}; }}
"""


def exports(version: int, addresses: dict[str, str]) -> str:
    """Return input for `nft -f` that replaces the exports of a host, given the address of each target."""
    chain = f"{IP[version]} gateway exports"
    commands = [f"flush chain {chain}"]
    for name, address in addresses.items():
        match = f"meta l4proto {{ tcp, udp }} th dport {EXPORTS[name]}"
        if name == OUTSIDE:
            # An import exists only in the default subnet.
            match += f" {IP[version]} daddr != {INNER.cidr(version)}"
        if version in exported_versions(name):
            commands.append(f"add rule {chain} {match} dnat to {server_socket(address)}")
    return f"{lines(commands)}\n"


def _gateway_table(host: str, version: int) -> str:
    """A masqueraded client gets the host's address in the narrowest subnet of its server."""
    ip, main, inner = IP[version], MAIN.cidr(version), INNER.cidr(version)
    inside = braces(_merged((main, inner)))
    servers = dict.fromkeys(address for name in (*SERVED, *EXPORTS) for address in addresses_of(name, version))
    own_pairs = braces(f"{address} . {address}" for address in servers)
    mark_seen_as_host = f"ct mark set ct mark | {SEEN_AS_HOST}"
    return f"""
table {ip} gateway {{
  chain exports {{ }}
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
    iifname "{UNDERLAY_INTERFACE}" {IS_FOR_KEPT_EXPORT} accept
    meta mark & {PASSING} != 0 accept
    {ip} daddr != {inside} accept
    {ip} saddr != {inside} {mark_seen_as_host}
    ct status dnat meta mark & {FROM_CONTAINER} == 0 {mark_seen_as_host}
  }}
  chain hide-client {{
    {ip} daddr {inner} snat to {INNER.address(HOSTS[host], version)}
    masquerade
  }}
  chain postrouting {{ type nat hook postrouting priority 90
    ct mark & {SEEN_AS_HOST} != 0 goto hide-client
    ct status dnat {ip} saddr . {ip} daddr {own_pairs} goto hide-client
    ct status dnat {ip} saddr {main} {ip} saddr != {inner} {ip} daddr {inner} goto hide-client
    ct status dnat {ip} saddr {inner} {ip} daddr != {inner} goto hide-client
    {ip} saddr {inside} oifname != "{BRIDGE}" masquerade
  }}
}}
"""


def _may_not_send(container: str) -> Iterator[str]:
    yield f"ether saddr {braces(original_mac(name) for name in RESERVED_MACS if name != container)}"
    for version, *fields in ADDRESS_FIELDS:
        yield from (_in_other_subnet(container, version, field) for field in fields)
    yield from map(_solicits, _other_subnets(container, 6))
    yield from _outside_own_subnets(container)


def _solicits(cidr: str) -> str:
    """Match a neighbour solicitation whose target is in a subnet. nftables 1.0.6 has no name for that field."""
    subnet = ipaddress.IPv6Network(cidr)
    prefix = int(subnet.network_address) >> (128 - subnet.prefixlen)
    return f"icmpv6 type nd-neighbor-solicit @th,64,{subnet.prefixlen} {prefix:#x}"


def _awaits_source_nat(container: str) -> Iterator[str]:
    """Match translated packets for a container in an exposed subnet. `br_netfilter` changes their source only later."""
    subnets = [subnet for subnet in ENDS[container].subnets if subnet != SECOND]
    if container == ROUTER:
        subnets.append(ROUTED)
    for subnet, version in product(subnets, VERSIONS):
        yield f'oifname "to-{container}" meta mark & {TRANSLATED} != 0 {IP[version]} daddr {subnet.cidr(version)}'


def _may_not_receive(container: str) -> Iterator[str]:
    yield from (_in_other_subnet(container, version, source) for version, source, _ in ADDRESS_FIELDS)
    for version, source, destination in ADDRESS_FIELDS:
        from_outside = " ".join(f"{source} != {cidr}" for cidr in _own_subnets(container, version))
        yield f"{from_outside} {_in_other_subnet(container, version, destination)}"
    for version in VERSIONS:
        senders = (*_own_subnets(container, version), *UNCONFIGURED[version])
        yield f"{IS_GROUP} {IP[version]} saddr != {braces(senders)}"
    yield from _outside_own_subnets(container)


def _in_other_subnet(container: str, version: int, field: str) -> str:
    """Isolation goes by address, so an address in one of the container's subnets is never foreign."""
    not_own = (f"{field} != {cidr}" for cidr in _own_subnets(container, version))
    return " ".join((*not_own, f"{field} {braces(_merged(_other_subnets(container, version)))}"))


def _merged(cidrs: Iterable[str]) -> Iterator[str]:
    """Leave out the CIDRs inside others, which nftables refuses in a set."""
    return map(str, ipaddress.collapse_addresses(map(ipaddress.ip_network, cidrs)))


def _outside_own_subnets(container: str) -> Iterator[str]:
    """Outside the default subnet, one address of each packet must be in a subnet of the container."""
    for version, source, destination in ADDRESS_FIELDS if MAIN not in ENDS[container].subnets else ():
        own = braces(_own_subnets(container, version))
        yield f"{source} != {own} {destination} != {own}"


def _own_subnets(container: str, version: int) -> list[str]:
    end = ENDS[container]
    return [subnet.cidr(version) for subnet in end.subnets if version in end.versions]


def _other_subnets(container: str, version: int) -> list[str]:
    cidrs = (subnet.cidr(version) for subnet in SUBNETS)
    return [cidr for cidr in cidrs if cidr not in _own_subnets(container, version)]
