"""A new host costs the same number of kernel operations however many there are, and an idle host needs none."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from types import ModuleType

import pytest

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.scope import HOST_SCOPE, NOTHING
from datapath.devices import bridge_loops, routes
from datapath.firewall import agent_ports
from datapath.monitor import Monitor
from datapath.netlink import client
from tests.kernel.datapath_world import PORT, Host, devices
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
NEIGHBOURS = tuple(f"192.0.2.{number}" for number in range(2, 7))
NEW = "192.0.2.7"
PORTS = AgentPortFirewall(PORT - 1, NEIGHBOURS)


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(1)
    created.create(*devices(1))
    add_link(created, "eth0", "192.0.2.1/24", mtu=1500)
    yield created
    created.remove()


def run(host: Host, *args: str) -> None:
    result = host.sh(*args)
    assert result.returncode == 0, result.stderr


def add_link(host: Host, name: str, cidr: str, *, mtu: int) -> None:
    """Add a link without IPv6, whose autoconfiguration would cause notifications later."""
    run(host, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1", "net.ipv6.conf.default.disable_ipv6=1")
    run(host, "ip", "link", "add", name, "up", "mtu", str(mtu), "type", "veth", "peer", f"{name}-far")
    run(host, "ip", "link", "set", f"{name}-far", "up")
    run(host, "ip", "addr", "add", cidr, "dev", name)
    # Reading a link makes the kernel report a pending change of its carrier now.
    run(host, "sh", "-c", f"ip link show {name}; ip link show {name}-far")


def calls_of(monkeypatch: pytest.MonkeyPatch, module: ModuleType, name: str) -> list[tuple[object, ...]]:
    """Return a list that receives the arguments of each call of a function."""
    calls: list[tuple[object, ...]] = []
    function = getattr(module, name)

    def recorded(*args: object, **kwargs: object) -> object:
        calls.append(args)
        return function(*args, **kwargs)

    monkeypatch.setattr(module, name, recorded)
    return calls


def test_new_peers_enter_the_firewall_without_causing_a_dump(host: Host) -> None:
    host.create(PORTS)
    with closing(host.run(Monitor)) as monitor:
        larger = replace(PORTS, peers=(*NEIGHBOURS, NEW, "2001:db8::1"))
        host.create(larger)
        assert monitor.read() == NOTHING
        assert larger in host.observe()
        host.restart()
        assert larger in host.observe(), "the kernel must agree with the cache"
        host.create(PORTS)
        assert monitor.read() == HOST_SCOPE
        assert PORTS in host.observe()


def test_a_damaged_firewall_is_replaced_when_a_peer_is_added(host: Host) -> None:
    host.create(PORTS)
    run(host, "nft", "flush", "chain", "inet", agent_ports.TABLE, "input")
    larger = replace(PORTS, peers=(*NEIGHBOURS, NEW))
    host.create(larger)
    host.restart()
    assert larger in host.observe()


def test_routes_are_looked_up_only_for_new_neighbours_until_they_change(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_link(host, "wg0", "100.64.0.1/24", mtu=1420)
    with closing(routes.UnderlayCache("weave")) as underlay:
        mtus = {"192.0.2.1/24": 1500, "100.64.0.1/24": 1420}
        assert host.run(lambda: underlay.read(NEIGHBOURS)) == (mtus, 1500, False)
        requests = calls_of(monkeypatch, client, "get")
        host.run(lambda: underlay.read(NEIGHBOURS))
        assert requests == []
        assert host.run(lambda: underlay.read((*NEIGHBOURS, NEW)))[1] == 1500
        assert len(requests) == 1
        assert host.run(lambda: underlay.read((*NEIGHBOURS, "100.64.0.2")))[1] == 1420

        run(host, "ip", "route", "add", NEIGHBOURS[0], "dev", "wg0")
        assert host.run(lambda: underlay.read(NEIGHBOURS))[1] == 1420
        run(host, "ip", "link", "set", "wg0", "mtu", "1400")
        assert host.run(lambda: underlay.read(NEIGHBOURS))[1] == 1400
        for number in range(2 * client.READS_MAX):
            run(host, "ip", "route", "add", f"203.0.113.{number}", "dev", "wg0")
        run(host, "ip", "route", "del", NEIGHBOURS[0], "dev", "wg0")
        assert host.run(lambda: underlay.read(NEIGHBOURS))[1] == 1500


def test_bridge_ports_are_scanned_only_after_a_link_has_changed(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    def scans_in_a_period() -> int:
        scans.clear()
        for _ in range(bridge_loops.LIST_EVERY):
            host.run(host.driver.loops.check)
        return len(scans)

    scans = calls_of(monkeypatch, bridge_loops, "interfaces")
    assert [scans_in_a_period(), scans_in_a_period()] == [1, 0]
    run(host, "ip", "link", "set", "eth0-far", "master", "weave")
    assert scans_in_a_period() == 1
