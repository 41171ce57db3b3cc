"""Detects policy routing rules that divert traffic for containers away from the bridge, for `weave doctor`.

A full-tunnel VPN, such as a Tailscale exit node, adds a routing table that takes precedence over the main table. Rules
have many selectors, so this module queries the kernel for the resulting routes instead of interpreting the rules.
"""

import ipaddress
import socket
from collections.abc import Iterator

from core.health.diagnostic import ERROR, Finding
from datapath.devices import exposed_addresses
from datapath.netlink import interfaces
from datapath.netlink.interfaces import TABLE_LOCAL, Interface

PRIORITY_MAX = 2_500
"""Priority of the suggested rule: before those that VPNs may add later (Tailscale's start at 5210)."""
LOOKUPS_MAX = 1_024


def routing_findings(bridge_name: str) -> Iterator[Finding]:
    """Yield a finding for each exposed subnet that this host does not route through the bridge. Raises: OSError."""
    bridge = interfaces.find(bridge_name)
    if bridge is None or not bridge.is_up:
        return
    own = [ipaddress.ip_interface(item.cidr) for item in exposed_addresses.observe(bridge)]
    for subnet in dict.fromkeys(address.network for address in own):
        family = socket.AF_INET if subnet.version == 4 else socket.AF_INET6
        rules = interfaces.routing_rules(family)
        routes = [route.destination for route in interfaces.routes_overlapping(subnet) if route.table != TABLE_LOCAL]
        # Within the subnet, the result can change only where a route or a rule begins or ends.
        parts = [
            part
            for part in (subnet, *routes, *(rule.destination for rule in rules))
            if part[0] in subnet and part[-1] in subnet
        ]
        ends = (
            part[index]
            for part in list(dict.fromkeys(parts))[:LOOKUPS_MAX]
            for index in ((1, 2, -2) if part.num_addresses > 2 else (0,))
        )
        targets = [str(end) for end in dict.fromkeys(ends) if all(end != address.ip for address in own)]
        detour = next(filter(None, (_detour(target, bridge) for target in targets[:LOOKUPS_MAX])), "")
        if detour:
            priority = min((PRIORITY_MAX, *(max(1, rule.priority - 1) for rule in rules if rule.priority)))
            command = f"ip{' -6' * (subnet.version == 6)} rule add to {subnet} lookup main priority {priority}"
            advice = f"see 'ip rule' and 'ip route show table all'; if a VPN's rule is the cause, run: {command}"
            yield Finding(ERROR, "routing", f"this host cannot reach containers in {subnet}: {detour}", advice)


def _detour(address: str, bridge: Interface) -> str:
    """Return what happens to packets for an address; empty if they use the bridge or are for this host."""
    try:
        link = interfaces.find_by_index(interfaces.route_to(address)[0])
    except OSError as error:
        return f"packets to {address} are rejected ({error.strerror})"
    if link is None or link.index == bridge.index or link.is_loopback:
        return ""
    return f"packets to {address} are routed via {link.name} instead of {bridge.name}"
