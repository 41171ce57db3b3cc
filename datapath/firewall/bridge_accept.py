"""Keeps other firewalls from dropping packets between the ports of our bridge.

The driver calls `ensure` when it sets up the bridge, and `passes` when it observes it. The rule itself is
`iptables_accept.within`.
"""

from __future__ import annotations

from datapath.firewall import iptables_accept
from datapath.firewall.nftables_cache import NftablesCache, forward_chains


def passes(bridge: str, rules: NftablesCache) -> bool:
    """Say whether iptables lets all packets pass that stay on the bridge. Raises: OSError."""
    programs = [
        program for version in iptables_accept.filtered_versions() for program in iptables_accept.PROGRAMS[version]
    ]
    if not programs:
        return True
    rule = iptables_accept.within(bridge)
    return not any(
        iptables_accept.is_missing(rule, shown) for program, shown in forward_chains(rules) if program in programs
    )


def ensure(bridge: str) -> None:
    """Add our rule where it is needed. Raises: OSError."""
    iptables_accept.ensure(iptables_accept.filtered_versions(), iptables_accept.within(bridge))


def remove(bridge: str) -> None:
    """Remove our rule. Raises: OSError."""
    iptables_accept.remove(iptables_accept.within(bridge))
