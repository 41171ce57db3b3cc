"""A lab with a public server, and two homes behind Linux routers, each of which has its own provider.

    A - routerA - ispA - ispB - routerB - B
                   |
                   V

Both homes use the same private range. A packet with the short TTL of hole punching expires at the other provider.
"""

from collections.abc import Sequence
from typing import NamedTuple

from adapters.tools.lab.hosts import Lab
from tests.support.labs import HostTable, lab_file

PASSWORD = "wfvAwt7sj-two-homes"
SERVER = "198.18.0.1"
NAT_OF_B = "198.18.0.14"
LINKS = (("V", "ispA"), ("ispA", "ispB"), ("ispA", "routerA"), ("ispB", "routerB"), ("routerA", "A"), ("routerB", "B"))
"""The lab numbers the links in this order, from 198.18.0.0/30 on."""
FORWARD = "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1"


class Router(NamedTuple):
    """The nftables statements of a router. It forwards only replies to its LAN."""

    translation: str = "masquerade"
    unsolicited: str = "drop"
    """What it does with a new connection to its own address."""


DROPS, REJECTS, ACCEPTS = Router(), Router(unsolicited="reject"), Router(unsolicited="accept")
CHANGES_PORTS = Router(translation="masquerade fully-random")
MAPS_PORTS = Router(translation="meta l4proto { tcp, udp } masquerade to :20000-29999")
"""Like most providers' NATs, it changes the source port, but in the same way for all destinations."""


def two_homes(
    name: str,
    routers: tuple[Router, Router] = (REJECTS, ACCEPTS),
    *,
    options: Sequence[str] | None = ("--hole-punching",),
    has_ipv6: bool = False,
) -> str:
    """Return the lab file, with the containers `A.a` and `B.b`. `options` are the homes'; None starts no agents."""
    at_home = (*(options or ()), "--ipalloc-init", "observer", SERVER)
    hosts: dict[str, HostTable] = {
        "V": {"peers": [], "setup": ["ip route add default via 198.18.0.2"]},
        "ispA": _provider("A", "B", other_provider="198.18.0.6"),
        "ispB": _provider("B", "A", other_provider="198.18.0.5"),
        "routerA": _router("A", routers[0], gateway="198.18.0.9"),
        "routerB": _router("B", routers[1], gateway="198.18.0.13"),
        "A": {"peers": [], "launch": at_home, "setup": _home("A", 11, has_ipv6=has_ipv6)},
        "B": {"peers": [], "launch": at_home, "setup": _home("B", 12, has_ipv6=has_ipv6)},
    }
    containers = ("A.a", "B.b")
    if options is None:
        return lab_file(name, hosts, launch=None, links=LINKS, containers=containers)
    return lab_file(name, hosts, launch=("--password", PASSWORD, "--no-dns"), links=LINKS, attached=containers)


def has_punched_link(lab: Lab) -> bool:
    """Return whether both homes report an established link that is the result of hole punching."""
    outputs = (lab.run(host, "weave", "status", "connections").stdout for host in "AB")
    return all(any("established" in line and "punched=true" in line for line in text.splitlines()) for text in outputs)


def _provider(home: str, other: str, *, other_provider: str) -> HostTable:
    setup = [
        FORWARD,
        f"ip route add default via {other_provider}",
        f"ip addr add 2001:db8::{home}/64 dev to-isp{other} nodad",
        f"ip addr add 2001:db8:{home}:1::1/64 dev to-router{home} nodad",
        f"ip route add 2001:db8:{home}::/48 via 2001:db8:{home}:1::2",
        f"ip route add default via 2001:db8::{other}",
    ]
    return {"launch": False, "setup": setup}


def _router(home: str, router: Router, *, gateway: str) -> HostTable:
    uplink = f"to-isp{home}"
    unsolicited = f"iifname {uplink} ct state {{ new, invalid }}"
    chains = (
        ("ip", "out", "nat hook postrouting", f"oifname {uplink} {router.translation}"),
        ("ip", "in", "filter hook input", f"{unsolicited} {router.unsolicited}"),
        ("inet", "through", "filter hook forward", f"{unsolicited} drop"),
    )
    setup = [
        FORWARD,
        f"ip -4 addr flush dev to-{home} && ip addr add 192.168.7.1/24 dev to-{home}",
        f"ip route add default via {gateway}",
        f"ip addr add 2001:db8:{home}:7::1/64 dev to-{home} nodad",
        f"ip addr add 2001:db8:{home}:1::2/64 dev {uplink} nodad",
        f"ip route add default via 2001:db8:{home}:1::1",
        *(
            f"nft 'table {family} router {{ chain {chain} {{ type {hook} priority 0; {rule}; }}; }}'"
            for family, chain, hook, rule in chains
        ),
    ]
    return {"launch": False, "setup": setup}


def _home(home: str, number: int, *, has_ipv6: bool) -> list[str]:
    device = f"to-router{home}"
    ipv4 = [
        f"ip -4 addr flush dev {device} && ip addr add 192.168.7.{number}/24 dev {device}",
        "ip route add default via 192.168.7.1",
    ]
    ipv6 = [
        f"ip addr add 2001:db8:{home}:7::{number}/64 dev {device} nodad",
        f"ip route add default via 2001:db8:{home}:7::1",
    ]
    return ipv4 + ipv6 if has_ipv6 else ipv4
