"""Builds the rules that keep a mesh VPN from running its tunnel over the overlay (`core.attach.vpn_loop`).

They are part of the table of `datapath.firewall.nat`. Both directions are blocked, because a VPN also moves to the
address from which a packet arrives, and the other host may lack these rules.
"""

from collections.abc import Iterator, Sequence

from datapath.firewall.expressions import Json
from datapath.firewall.nftables import match

PORTS = [4242, 9993, 41641]
"""The default UDP ports of Nebula, ZeroTier and Tailscale."""
SETS = {"hosts4": ("ip", "ipv4_addr"), "hosts6": ("ip6", "ipv6_addr")}
"""The sets of other hosts' overlay addresses, with their protocols and types."""
DIRECTIONS = {"output": ("sport", "daddr"), "input": ("dport", "saddr")}
"""By chain, the fields that hold the local port and the remote address."""


def sets(addresses: Sequence[str]) -> Iterator[Json]:
    """Yield the fields of each set; none without addresses."""
    for name, (protocol, kind) in SETS.items() if addresses else ():
        elements = [address for address in addresses if (":" in address) == (protocol == "ip6")]
        yield {"name": name, "type": kind, **({"elem": elements} if elements else {})}


def rules(addresses: Sequence[str], drop: tuple[Json, ...]) -> Iterator[tuple[str, str, tuple[Json, ...]]]:
    """Yield the chain, comment and expressions of each rule; none without addresses."""
    for chain, (port, address) in DIRECTIONS.items() if addresses else ():
        is_vpn = match({"payload": {"protocol": "udp", "field": port}}, {"set": PORTS})
        for name, (protocol, _) in SETS.items():
            is_host = match({"payload": {"protocol": protocol, "field": address}}, f"@{name}")
            yield chain, f"mesh VPN {name}", (is_vpn, is_host, *drop)
