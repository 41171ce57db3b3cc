"""Tests that the rules against strangers and local users leave other traffic alone."""

from contextlib import closing

import pytest

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import NatRules
from datapath.firewall import agent_ports, nat, overlay_firewall
from datapath.firewall.agent_ports import ContainerBridges
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace, ip
from tests.kernel.firewall.neighbours import neighbours as neighbours
from tests.kernel.firewall.neighbours import pings, translate
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.quick]
SOURCES = ("10.0.0.0-10.255.255.255",)
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")


def test_exposed_public_subnet_is_routed_for_everybody(host: Namespace, neighbours: dict[str, Namespace]) -> None:
    host.run(lambda: nat.ensure(NatRules("weave", ("192.0.2.0/24",), (), sources=SOURCES)))
    assert pings(neighbours["uplink"], "192.0.2.2")


@pytest.mark.parametrize("has_fib", [True, False])
def test_strangers_reach_the_hosts_other_addresses_in_an_overlay_subnet_but_not_the_overlay(
    host: Namespace, neighbours: dict[str, Namespace], has_fib: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_fib:
        monkeypatch.setattr(overlay_firewall, "can_match_source", lambda: False)
    ip(
        host,
        "address add 10.32.0.1/12 dev weave",
        "address add 10.46.0.5/32 dev uplink",
        "address add 10.46.0.6 dev lo",
    )
    ip(neighbours["weave"], "address add 10.32.0.2/12 dev eth0")
    host.run(lambda: nat.ensure(NatRules("weave", ("10.32.0.0/12",), (), sources=SOURCES)))
    assert host.run(nat.observe).is_intact
    reached = [it for it in ("10.46.0.5", "10.46.0.6", "10.32.0.1", "10.32.0.2") if pings(neighbours["uplink"], it)]
    assert reached == ["10.46.0.5", "10.46.0.6"]
    assert pings(neighbours["lan"], "10.32.0.2")
    ip(host, "address add 10.46.0.7/32 dev uplink")
    assert pings(neighbours["uplink"], "10.46.0.7") == has_fib, "a new address must not depend on the agent"
    assert not host.run(nat.observe).is_intact


def test_strangers_reach_a_container_through_dnat(host: Namespace, neighbours: dict[str, Namespace]) -> None:
    ip(host, "address add 10.32.0.1/12 dev weave")
    ip(neighbours["weave"], "address add 10.32.0.2/12 dev eth0")
    host.run(lambda: nat.ensure(NatRules("weave", ("10.32.0.0/12",), (), sources=SOURCES)))
    translate(host, "203.0.113.1", "10.32.0.2")
    assert pings(neighbours["uplink"], "203.0.113.1")


def test_frames_that_the_host_only_bridges_pass(host: Namespace, neighbours: dict[str, Namespace]) -> None:
    if host.sh("sysctl", "-w", "net.bridge.bridge-nf-call-iptables=1").returncode:
        pytest.skip("this kernel lacks br_netfilter")
    ip(host, "link add br0 up type bridge", "link set uplink master br0", "link set lan master br0")
    ip(neighbours["uplink"], "route add 10.1.0.2 dev eth0")
    ip(neighbours["lan"], "route add 203.0.113.2 dev eth0")
    host.run(lambda: nat.ensure(NatRules("weave", ("10.1.0.0/16",), (), sources=SOURCES)))
    assert pings(neighbours["uplink"], "10.1.0.2")


@pytest.mark.usefixtures("neighbours")
def test_users_reach_other_servers_on_a_custom_port(host: Namespace) -> None:
    def write() -> None:
        wanted = AgentPortFirewall(443, ("10.1.0.2",), blocks_accounts=True)
        with closing(NftablesCache()) as cache:
            agent_ports.ensure(wanted, ContainerBridges(("weave",)), cache)

    def sends_to(address: str) -> bool:
        return host.sh(*NOBODY, "bash", "-c", f"echo >/dev/udp/{address}/443").returncode == 0

    host.run(write)
    assert sends_to("203.0.113.2")
    assert not sends_to("10.1.0.2")
