"""Lets Docker's containers reach the DNS server on Docker's bridge although the host's INPUT chain drops by default.

Weave Net adds these two rules whenever it starts, and containers that name 172.17.0.1 as their DNS server depend on
them. The agent of a host that was migrated from Weave Net therefore keeps them in place. Other hosts do not need them,
because their containers use an address that no host firewall filters.
"""

from datapath.firewall import iptables_accept

CHAIN = "INPUT"


def check(docker_bridge: str) -> str:
    """Add the rules where the chain needs and lacks them; return an alarm if that fails."""
    try:
        iptables_accept.ensure((4,), *_rules(docker_bridge), chain=CHAIN)
    except OSError as error:
        return f"containers may be unable to reach the DNS server on {docker_bridge}: {error.strerror}"
    return ""


def remove(docker_bridge: str) -> None:
    """Remove the rules. Raises: OSError."""
    iptables_accept.remove(*_rules(docker_bridge), chain=CHAIN)


def _rules(docker_bridge: str) -> list[iptables_accept.Rule]:
    return [
        iptables_accept.Rule(("-i", docker_bridge, "-p", protocol, "--dport", "53"), f"weave: DNS over {protocol}")
        for protocol in ("udp", "tcp")
    ]
