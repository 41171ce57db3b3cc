"""Lets clients on 127.0.0.0/8 reach containers: the sysctl and rules that services and published ports share.

The kernel routes packets with a loopback source address to the bridge only if the sysctl `route_localnet` is on. That
sysctl also lets containers reach programs that listen on loopback, and pose as local clients (CVE-2020-8558). A caller
must therefore add `guard_rules` to its nftables table before it turns the sysctl on.
"""

from pathlib import Path

from datapath.firewall.expressions import device

SUBNET = "127.0.0.0/8"
SKIP_IPV6 = "ip6 daddr ::1 accept"
"""IPv6 has no `route_localnet`. Clients of `localhost` that are refused at ::1 try 127.0.0.1 next."""
SETTING = "/proc/sys/net/ipv4/conf/{}/route_localnet"


def masquerade_rule(bridge: str) -> str:
    """Return the `postrouting` rule that masquerades loopback clients, so that containers can reply."""
    return f"oifname {device(bridge)} ip saddr {SUBNET} masquerade"


def guard_rules(bridge: str) -> tuple[str, ...]:
    """Return the `input` rules that drop loopback addresses on the bridge, except in replies to DNAT connections."""
    return (
        f"iifname {device(bridge)} ct status dnat ct direction reply accept",
        f"iifname {device(bridge)} ip daddr {SUBNET} drop",
        f"iifname {device(bridge)} ip saddr {SUBNET} drop",
    )


def is_routed(bridge: str) -> bool:
    """Return whether `route_localnet` is on, or there is no bridge that could need it. Raises: OSError."""
    file = Path(SETTING.format(bridge))
    return not file.exists() or file.read_text(encoding="ascii").strip() == "1"


def route(bridge: str, *, is_on: bool) -> bool:
    """Set `route_localnet` of the bridge, if there is one; return whether it has changed. Raises: OSError."""
    file = Path(SETTING.format(bridge))
    if not file.exists() or is_routed(bridge) == is_on:
        return False
    file.write_text(str(int(is_on)), encoding="ascii")
    return True
