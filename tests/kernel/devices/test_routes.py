"""Tests how the agent reads the host's routes to find the underlay MTU and overlaps with the overlay's IP range."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest

from adapters.agent.wiring.host import network_range_overlap
from core.health.diagnostic import INFO, WARNING
from datapath.devices.routes import UnderlayCache, read_underlay
from datapath.netns import run_in
from tests.support.marks import NEEDS_PRIVILEGES
from tests.unit.core.playbook import config

pytestmark = NEEDS_PRIVILEGES
NETNS = f"wnm{os.getpid()}"


@pytest.fixture
def host() -> Iterator[str]:
    subprocess.run(("ip", "netns", "add", NETNS), check=True)
    yield NETNS
    subprocess.run(("ip", "netns", "del", NETNS), check=True)


def ip(*args: str) -> None:
    subprocess.run(("ip", "-n", NETNS, *args), check=True)


def link(name: str, mtu: int, cidr: str) -> None:
    ip("link", "add", name, "mtu", str(mtu), "type", "veth", "peer", "name", f"{name}-far", "mtu", str(mtu))
    ip("addr", "add", cidr, "dev", name)
    for end in (name, f"{name}-far"):
        ip("link", "set", end, "up")


def underlay_mtu(*peers: str) -> int:
    code = "import sys; from datapath.devices.routes import underlay_mtu; print(underlay_mtu(sys.argv[1:]))"
    command = ("ip", "netns", "exec", NETNS, sys.executable, "-c", code, *peers)
    return int(subprocess.run(command, stdout=subprocess.PIPE, check=True, text=True).stdout)


def test_underlay_mtu_defaults_to_1500_without_links(host: str) -> None:
    assert underlay_mtu() == 1500
    assert underlay_mtu("192.0.2.1:6783") == 1500


def test_underlay_mtu_follows_routes_to_peers_or_else_the_default_route(host: str) -> None:
    link("fat", 9000, "192.0.2.1/24")
    link("thin", 1400, "192.0.3.1/24")
    assert underlay_mtu() == 1400, "without peers, the lowest MTU applies"
    assert underlay_mtu("192.0.2.7", "192.0.2.8:7000") == 9000
    assert underlay_mtu("192.0.2.7", "192.0.3.8") == 1400
    ip("route", "add", "default", "via", "192.0.2.254")
    assert underlay_mtu() == underlay_mtu("host.example", "192.0.2.9") == 9000


def test_underlay_mtu_follows_routes_to_ipv6_peers(host: str) -> None:
    link("fat", 9000, "fd00:1::1/64")
    link("thin", 1400, "fd00:2::1/64")
    assert underlay_mtu() == 1400, "without peers, the lowest MTU applies"
    assert underlay_mtu("fd00:1::7", "[fd00:1::8]:7000") == 9000
    assert underlay_mtu("fd00:1::7", "[fd00:2::8]") == 1400
    ip("link", "add", "bare", "mtu", "1300", "type", "veth", "peer", "name", "bare-far")
    for end in ("bare", "bare-far"):
        ip("link", "set", end, "up")
    assert underlay_mtu() == 1400, "a link without an address must be ignored"


def test_underlay_addresses_exclude_container_bridges(host: str) -> None:
    link("eth0", 1500, "192.0.2.1/24")
    link("wg0", 1420, "100.64.0.1/24")
    ip("link", "add", "docker0", "up", "type", "bridge")
    ip("addr", "add", "172.17.0.1/16", "dev", "docker0")
    path = f"/run/netns/{host}"
    assert run_in(path, lambda: read_underlay((), "weave")) == ({"192.0.2.1/24": 1500, "100.64.0.1/24": 1420}, 0)
    assert run_in(path, lambda: read_underlay(("192.0.2.2", "100.64.0.2", "203.0.113.1"), "weave"))[1] == 1420


def test_wide_vpn_routes_do_not_count_as_overlapping_the_ip_range(host: str) -> None:
    link("tun0", 1400, "10.8.0.2/24")
    for wide in ("0.0.0.0/1", "10.0.0.0/8"):
        ip("route", "add", wide, "via", "10.8.0.1")
    assert overlapping_route("10.32.0.0/12") == "None"
    ip("route", "add", "10.32.0.0/12", "via", "10.8.0.1")
    assert overlapping_route("10.32.0.0/12") == "10.32.0.0/12 dev tun0"


def overlapping_route(subnet: str) -> str:
    expression = "overlapping_route(sys.argv[1], ignore_device='weave')"
    code = f"import sys; from datapath.devices.routes import overlapping_route; print({expression})"
    command = ("ip", "netns", "exec", NETNS, sys.executable, "-c", code, subnet)
    return subprocess.run(command, stdout=subprocess.PIPE, check=True, text=True).stdout.strip()


def test_route_that_overlaps_the_ip_range_is_found_for_ipv4_and_ipv6(host: str) -> None:
    link("lan", 1500, "10.40.0.1/16")
    ip("-6", "addr", "add", "fd00:10::1/48", "dev", "lan", "nodad")
    ip("route", "add", "default", "via", "10.40.0.254")
    ip("-6", "route", "add", "default", "via", "fd00:10::254")
    assert overlapping_route("10.32.0.0/12") == "10.40.0.0/16 dev lan"
    assert overlapping_route("fd00:10::/64") == "fd00:10::/48 dev lan"
    assert overlapping_route("10.64.0.0/12") == overlapping_route("fd00:11::/64") == "None"


def test_tunnel_counts_only_while_a_neighbour_is_routed_through_it(host: str) -> None:
    link("eth0", 1500, "192.0.2.1/24")
    ip("tuntap", "add", "vpn0", "mode", "tun")
    ip("addr", "add", "100.64.0.1/24", "dev", "vpn0")
    ip("link", "set", "vpn0", "up")

    def has_tunnel(*neighbours: str) -> bool:
        return underlay.read(neighbours)[2]

    with closing(run_in(f"/run/netns/{host}", lambda: UnderlayCache("weave"))) as underlay:
        assert run_in(f"/run/netns/{host}", lambda: has_tunnel("192.0.2.2", "100.64.0.2"))
        assert not run_in(f"/run/netns/{host}", lambda: has_tunnel("192.0.2.2", "203.0.113.1"))


def test_deprecated_ipv6_address_is_known_and_stays_in_the_list(host: str) -> None:
    former, current = "2001:db8:7::1/64", "2001:db8:9::1/64"
    link("eth0", 1500, "192.0.2.1/24")
    for cidr in (former, current):
        ip("addr", "add", cidr, "dev", "eth0", "nodad")
    with closing(run_in(f"/run/netns/{host}", lambda: UnderlayCache("weave"))) as underlay:
        run_in(f"/run/netns/{host}", lambda: underlay.read(["192.0.2.2"]))
        assert not underlay.deprecated
        ip("addr", "change", former, "dev", "eth0", "nodad", "preferred_lft", "0")
        assert former in run_in(f"/run/netns/{host}", lambda: underlay.read(["192.0.2.2"]))[0]
        assert underlay.deprecated == {former}


@pytest.mark.parametrize(
    ("routes", "verdict", "text"),
    [
        (("default", "0.0.0.0/1", "128.0.0.0/1", "8.0.0.0/6", "10.64.0.0/10"), None, ""),
        (("10.0.0.0/8",), INFO, "lies within this host's route 10.0.0.0/8 dev tun0"),
        (("10.0.0.0/8", "10.0.0.0/10"), WARNING, "lies within this host's route 10.0.0.0/10 dev tun0"),
        (("10.0.0.0/8", "10.56.0.0/16"), WARNING, "contains this host's route 10.56.0.0/16 dev tun0"),
    ],
)
def test_narrowest_route_that_overlaps_the_network_range_is_reported(
    host: str, routes: tuple[str, ...], verdict: str | None, text: str
) -> None:
    link("tun0", 1400, "192.0.2.2/24")
    ip("route", "add", "blackhole", "10.0.0.0/9")
    for route in routes:
        ip("route", "add", route, "via", "192.0.2.1")
    finding = run_in(f"/run/netns/{host}", lambda: network_range_overlap(config()))
    assert (finding and finding.verdict) == verdict
    assert finding is None or text in finding.result
