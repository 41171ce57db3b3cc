"""Keeps iptables from dropping packets that are bridged between ports of the weave bridge.

With br_netfilter loaded, bridged packets traverse the FORWARD chain. `datapath.driver` calls `ensure` when it sets up
the bridge and `passes` when it observes it. The rule is defined in `iptables_accept.within`.
"""

from datapath.firewall import iptables_accept
from datapath.firewall.nftables_cache import NftablesCache, forward_chains


def passes(bridge: str, rules: NftablesCache) -> bool:
    """Return whether iptables accepts all packets that are bridged within `bridge`. Raises: OSError."""
    programs = [
        program for version in iptables_accept.filtered_versions() for program in iptables_accept.PROGRAMS[version]
    ]
    if not programs:
        return True
    rule = iptables_accept.within(bridge)
    return not any(
        iptables_accept.is_missing(rule, chain) for program, chain in forward_chains(rules) if program in programs
    )


def ensure(bridge: str) -> None:
    """Add the accept rule to each FORWARD chain that needs it. Raises: OSError."""
    iptables_accept.ensure(iptables_accept.filtered_versions(), iptables_accept.within(bridge))


def remove(bridge: str) -> None:
    """Remove the accept rule. Raises: OSError."""
    iptables_accept.remove(iptables_accept.within(bridge))
