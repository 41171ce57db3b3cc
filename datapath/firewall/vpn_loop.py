"""Builds the rules that keep a mesh VPN from running its tunnel over the overlay (`core.attach.vpn_loop`).

They are part of the table of `datapath.firewall.nat`. Both directions are blocked, because a VPN also moves to the
address from which a packet arrives, and the other host may lack these rules.
"""

from collections.abc import Iterator, Sequence

from datapath.firewall.expressions import DROP, PROTOCOLS, address_set
from datapath.firewall.table import Set

PORTS = "{ 4242, 9993, 41641 }"
"""The default UDP ports of Nebula, ZeroTier and Tailscale."""
SETS = {4: "hosts4", 6: "hosts6"}
"""The sets of other hosts' overlay addresses."""
DIRECTIONS = {"output": ("sport", "daddr"), "input": ("dport", "saddr")}
"""By chain, the fields that hold the local port and the remote address."""


def sets(addresses: Sequence[str]) -> tuple[Set, ...]:
    """Return the set of each IP version; none without addresses."""
    if not addresses:
        return ()
    return tuple(address_set(name, version, addresses) for version, name in SETS.items())


def rules(addresses: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the chain and text of each rule; none without addresses."""
    if not addresses:
        return
    for chain, (port, address) in DIRECTIONS.items():
        for version, name in SETS.items():
            yield chain, f"udp {port} {PORTS} {PROTOCOLS[version]} {address} @{name} {DROP}"
