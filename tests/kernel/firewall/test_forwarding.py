"""Tests that weavenet's forwarding routes the overlay's traffic, and changes nothing for anybody else's."""

import pytest

from core.kernel.nat_objects import NatRules
from core.kernel.scope import NOTHING
from datapath.firewall import forwarding, nat
from datapath.monitor import Monitor
from tests.kernel.datapath_world import Namespace, ip
from tests.kernel.firewall.commands import run
from tests.kernel.firewall.neighbours import neighbours as neighbours
from tests.kernel.firewall.neighbours import pings, translate
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
SOURCES = ("10.0.0.0-10.255.255.255", "fc00::-fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")
RULES = NatRules("weave", ("192.0.2.0/24", "fd00:4::/64"), (), sources=SOURCES)
SWITCHES = {4: "net.ipv4.ip_forward", 6: "net.ipv6.conf.all.forwarding"}
LAN, CONTAINER = {4: "10.1.0.2", 6: "fd00:3::2"}, {4: "192.0.2.2", 6: "fd00:4::2"}
type Machines = dict[str, Namespace]


def setting(host: Namespace, name: str) -> int:
    return int(run(host, f"sysctl -n {name}"))


def repair(host: Namespace) -> None:
    assert not host.run(nat.observe).is_intact
    host.run(lambda: nat.ensure(RULES))
    assert host.run(nat.observe) == RULES


def into_bridge(host: Namespace, port: str, cidr: str) -> None:
    ip(host, f"link add br-{port} up type bridge", f"link set {port} master br-{port}", f"address flush dev {port}")
    ip(host, f"address add {cidr} dev br-{port}")


@pytest.mark.parametrize("version", [4, 6])
def test_only_the_overlay_is_routed_until_somebody_else_enables_forwarding(
    host: Namespace, neighbours: Machines, version: int
) -> None:
    host.run(lambda: nat.ensure(RULES))
    assert (pings(neighbours["campus"], CONTAINER[version]), pings(neighbours["weave"], LAN[version])) == (True, True)
    assert not pings(neighbours["campus"], LAN[version])
    assert setting(host, SWITCHES[version]) != 1, "Docker closes its chain only if it finds another value"
    monitor = host.run(Monitor)
    run(host, f"sysctl -w {SWITCHES[version]}=1")
    assert host.run(monitor.read) != NOTHING
    monitor.close()
    repair(host)
    assert pings(neighbours["campus"], LAN[version])
    assert not pings(neighbours["campus"], LAN[10 - version])
    host.run(nat.remove)
    assert (setting(host, SWITCHES[version]), setting(host, SWITCHES[10 - version])) == (1, 0)
    assert run(host, "nft list tables") == ""


def test_dnat_to_another_machine_is_forwarded(host: Namespace, neighbours: Machines) -> None:
    host.run(lambda: nat.ensure(RULES))
    translate(host, "198.51.100.1", LAN[4])
    assert pings(neighbours["campus"], "198.51.100.1")


@pytest.mark.usefixtures("neighbours")
def test_interface_keeps_accepting_router_advertisements(host: Namespace) -> None:
    names = [f"net.ipv6.conf.{name}.accept_ra" for name in ("uplink", "lan")]
    run(host, f"sysctl -w {names[0]}=1 {names[1]}=0")
    host.run(lambda: nat.ensure(RULES))
    assert [setting(host, name) for name in names] == [2, 0]


@pytest.mark.parametrize("value", [1, 2])
def test_host_that_already_routes_is_left_alone(host: Namespace, value: int) -> None:
    run(host, *(f"sysctl -w {name}={value}" for name in SWITCHES.values()))
    host.run(lambda: nat.ensure(RULES))
    assert forwarding.TABLE not in run(host, "nft list tables")
    host.run(nat.remove)
    assert [setting(host, name) for name in SWITCHES.values()] == [value, value]


def test_forwarding_ends_with_the_last_subnet_of_its_version_and_enables_no_redirects(host: Namespace) -> None:
    run(host, "sysctl -w net.ipv4.ip_forward=0 net.ipv4.conf.all.accept_redirects=0")
    host.run(lambda: nat.ensure(RULES))
    host.run(lambda: nat.ensure(NatRules("weave", ("fd00:4::/64",), ())))
    assert [setting(host, name) for name in (*SWITCHES.values(), "net.ipv4.conf.all.accept_redirects")] == [0, 2, 0]


def test_interfaces_that_forwarded_by_themselves_keep_doing_so(host: Namespace, neighbours: Machines) -> None:
    run(host, "sysctl -w net.ipv4.conf.campus.forwarding=1 net.ipv4.conf.lan.forwarding=1")
    for step in (lambda: nat.ensure(RULES), nat.remove):
        host.run(step)
        assert (pings(neighbours["campus"], LAN[4]), pings(neighbours["uplink"], LAN[4])) == (True, False)


def test_new_interfaces_keep_forwarding_if_that_was_their_default(host: Namespace, neighbours: Machines) -> None:
    run(host, "sysctl -w net.ipv4.conf.default.forwarding=1 net.ipv4.conf.lan.forwarding=1")
    run(host, "sysctl -w net.ipv4.conf.campus.forwarding=0 net.ipv4.conf.uplink.forwarding=0")
    host.run(lambda: nat.ensure(RULES))
    ip(host, "link delete campus", f"link add vpn up type veth peer name eth0 netns {neighbours['campus'].name}")
    ip(host, "address add 198.51.100.1/24 dev vpn")
    ip(neighbours["campus"], "link set eth0 up", "address add 198.51.100.2/24 dev eth0")
    ip(neighbours["campus"], "route add default via 198.51.100.1")
    repair(host)
    assert (pings(neighbours["campus"], LAN[4]), pings(neighbours["uplink"], LAN[4])) == (True, False)
    host.run(nat.remove)
    assert (pings(neighbours["campus"], LAN[4]), setting(host, "net.ipv4.conf.default.forwarding")) == (True, 1)


def test_guests_of_a_new_bridge_get_out_only_until_the_agent_has_seen_it(host: Namespace, neighbours: Machines) -> None:
    host.run(lambda: nat.ensure(RULES))
    into_bridge(host, "campus", "198.51.100.1/24")
    assert pings(neighbours["campus"], LAN[4])
    repair(host)
    assert not pings(neighbours["campus"], LAN[4])


def test_bridge_keeps_bridging_but_does_not_route_between_its_subnets(host: Namespace, neighbours: Machines) -> None:
    if host.sh("sysctl", "-w", "net.bridge.bridge-nf-call-iptables=1").returncode:
        pytest.skip("this kernel lacks br_netfilter")
    into_bridge(host, "campus", "198.51.100.1/24")
    ip(host, "link set lan master br-campus", "address flush dev lan", "address add 10.1.0.1/24 dev br-campus")
    ip(neighbours["lan"], "address add 198.51.100.3/24 dev eth0")
    host.run(lambda: nat.ensure(RULES))
    assert (pings(neighbours["campus"], "198.51.100.3"), pings(neighbours["campus"], LAN[4])) == (True, False)


def test_host_that_the_previous_release_has_opened_keeps_its_ban_on_strangers(
    host: Namespace, neighbours: Machines
) -> None:
    run(host, "sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.lo.tag=0x776501")
    for step in (lambda: nat.ensure(RULES), nat.remove):
        host.run(step)
        assert (pings(neighbours["campus"], LAN[4]), pings(neighbours["uplink"], LAN[4])) == (True, False)
    run(host, "sysctl -w net.ipv4.ip_forward=0")
    host.run(lambda: nat.ensure(RULES))
    assert (host.run(forwarding.inherited), pings(neighbours["campus"], LAN[4])) == ((), False)
