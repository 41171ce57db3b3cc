"""Tests coexistence with Cilium and Calico, which use the same packet mark bits: weavenet ignores their marks."""

from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import Listener, NatRules
from tests.kernel.datapath_world import sh
from tests.kernel.policy_world import DENY_ALL, ONE, PORTS, THREE, PolicyWorld
from tests.kernel.services_world import GATEWAY, RANGE
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
OTHER = """table ip other {
    chain early { type filter hook prerouting priority -200; iifname to8 meta mark set 0xffff0f00; }
    chain back { type filter hook prerouting priority -200; iifname to9 meta mark set 0x8000000; }
    chain late { type filter hook postrouting priority 200; iifname to8 oifname to9 meta mark != 0xffff0f00 drop; }
}"""


@pytest.fixture(scope="module")
def world() -> Iterator[PolicyWorld]:
    world = PolicyWorld()
    try:
        sh("ip", "-n", world.out.name, "route", "add", "default", "via", world.ingress_ip)
        sh("ip", "-n", world.far.name, "route", "add", "default", "via", world.egress_ip)
        assert world.a.sh("nft", OTHER).returncode == 0
        with world.foreign_rules("nft", "-P FORWARD DROP", "-A FORWARD ! -i weave ! -o weave -j ACCEPT"):
            world.a.create(NatRules("weave", (RANGE,), (RANGE,)))
            world.set_listeners(Listener("tcp", "", 80, ((THREE, PORTS[0]),)))
            world.enforce({ONE: (DENY_ALL, 9)})
            yield world
    finally:
        world.remove()


def test_foreign_packets_are_forwarded_with_their_marks_intact(world: PolicyWorld) -> None:
    assert world.query(world.out, world.server, PORTS[0]) == (world.server, world.client)


def test_foreign_marks_do_not_bypass_network_policy(world: PolicyWorld) -> None:
    assert world.observed_sources((world.out, address, PORTS[0], "tcp") for address in (THREE, ONE)) == [GATEWAY, ""]


def test_foreign_marks_do_not_bypass_the_iptables_drop_policy(world: PolicyWorld) -> None:
    theirs = ("FORWARD", "!", "-i", "weave", "!", "-o", "weave", "-j", "ACCEPT")
    assert world.a.sh("iptables-nft", "-D", *theirs).returncode == 0
    try:
        assert world.observed_sources([(world.out, world.server, PORTS[0], "tcp")]) == [""]
    finally:
        world.a.sh("iptables-nft", "-A", *theirs)
