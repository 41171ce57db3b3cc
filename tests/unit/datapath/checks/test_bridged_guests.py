"""Tests which bridges count as joining guests to a LAN, and which firewalls would drop their traffic."""

from types import SimpleNamespace

import pytest

from datapath.checks.bridged_guests import drops_bridged_frames, joins_uplink_and_guests
from datapath.checks.host_firewall.iptables_parser import parse_table, split_tables

DOCKER = """\
:FORWARD DROP
:DOCKER-USER -
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER-FORWARD -o br0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -i docker0 -j ACCEPT"""


def drops(lines: list[str]) -> bool:
    listing = split_tables("\n".join(("*filter", *lines)))["filter"]
    return drops_bridged_frames(parse_table(listing, family="ip", name="filter", program="iptables-nft"), "br0")


@pytest.mark.parametrize(
    ("name", "ports", "has_default_route", "expected"),
    [
        ("br0", "enp3s0: vnet0:tun", False, True),
        ("vmbr0", "bond0:bond veth100i0:veth", False, True),
        ("br0", "eth0:veth vnet0:veth", False, True),
        ("br0", "uplink:veth guest:veth", True, True),
        ("br0", "enp3s0:", True, False),
        ("virbr0", "virbr0-nic:dummy vnet0:tun vnet1:tun", False, False),
        ("cni0", "veth1:veth veth2:veth", False, False),
    ],
)
def test_bridge_needs_an_uplink_and_a_guest(name: str, ports: str, has_default_route: bool, expected: bool) -> None:
    pairs = (port.split(":") for port in ports.split())
    links = [SimpleNamespace(name=port, kind=kind, master=1) for port, kind in pairs]
    assert joins_uplink_and_guests(SimpleNamespace(name=name, index=1), links, [1] * has_default_route) == expected


@pytest.mark.parametrize(
    ("rules", "is_dropped"),
    [
        ("", True),
        ("-A DOCKER-USER -i br0 -o br0 -j ACCEPT", False),
        ('-A FORWARD -i br+ -m comment --comment "not -p tcp, it\'s \\"all\\"" -j ACCEPT', False),
        ("-A FORWARD -m physdev --physdev-is-bridged -j ACCEPT", False),
        ("-A FORWARD -m physdev ! --physdev-is-bridged -j ACCEPT", True),
        ("-A FORWARD -i br0 ! -o br0 -j ACCEPT", True),
        ("-A FORWARD -i br1 -o br1 -j ACCEPT", True),
        ("-A FORWARD -i br0 -p tcp -m tcp --dport 22 -j ACCEPT", True),
        ("-A DOCKER-USER -j RETURN\n-A DOCKER-USER -i br0 -o br0 -j ACCEPT", True),
        ("-A FORWARD -j LOG\n-A FORWARD -i br0 -j ACCEPT", False),
        ("-A UNUSED -i br0 -o br0 -j ACCEPT", True),
    ],
)
def test_only_a_rule_for_all_of_the_bridges_traffic_helps(rules: str, is_dropped: bool) -> None:
    assert drops(f"{DOCKER}\n{rules}".splitlines()) == is_dropped


def test_chain_that_accepts_by_default_drops_only_with_a_final_rule() -> None:
    assert not drops([":FORWARD ACCEPT"])
    assert drops([":FORWARD ACCEPT", "-A FORWARD -j REJECT --reject-with icmp-host-prohibited"])
