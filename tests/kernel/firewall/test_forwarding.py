"""Tests when the table `weave-forwarding` exists. `tests/kernel/agents/test_scan_from_outside.py` sends the packets."""

import subprocess
from dataclasses import replace

from core.kernel.nat_objects import NatRules
from datapath.firewall import forwarding
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
SOURCES = ("10.0.0.0-10.255.255.255", "203.0.113.7-203.0.113.7", "fc00::-fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")
RULES = NatRules("weave", (), (), sources=SOURCES)


def ruleset() -> str:
    return subprocess.check_output(("nft", "list", "ruleset"), text=True)


@in_new_namespace
def test_table_covers_all_interfaces_until_there_is_a_default_route() -> None:
    run("sysctl -qw net.ipv4.ip_forward=0")
    forwarding.ensure((4,), RULES)
    assert forwarding.is_intact((4,), RULES)
    assert " drop" in ruleset()
    assert "eth0" not in ruleset()
    run("ip route add default dev eth0")
    assert not forwarding.is_intact((4,), RULES)
    forwarding.ensure((4,), RULES)
    assert "eth0" in ruleset()
    assert forwarding.is_intact((4,), RULES)
    assert not forwarding.is_intact((4,), replace(RULES, sources=SOURCES[1:]))


@in_new_namespace
def test_host_that_already_routes_gets_no_table() -> None:
    run("sysctl -qw net.ipv4.ip_forward=1")
    forwarding.ensure((4,), RULES)
    assert ruleset() == ""
    assert forwarding.is_intact((4,), RULES)


@in_new_namespace
def test_frames_that_an_uplink_only_bridges_are_exempt() -> None:
    for command in (
        "sysctl -qw net.ipv4.ip_forward=0",
        "ip link add br0 up type bridge",
        "ip route add default dev br0",
    ):
        run(command)
    forwarding.ensure((4,), RULES)
    assert 'iifname "br0" oifname "br0" accept' in ruleset().partition(" drop")[0]
    assert forwarding.is_intact((4,), RULES)
