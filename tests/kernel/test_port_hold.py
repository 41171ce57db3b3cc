"""Tests the table that closes the bridge ports of starting containers."""

from collections.abc import Iterator

import pytest

from core.policy.coverage import CoveredStart
from datapath import port_hold
from datapath.checks.leftover_hold import leftover_hold_findings
from datapath.port_hold import PortHold
from tests.kernel.bridged_container import (
    DENY_ALL,
    GATEWAY,
    ONLY_PORT,
    PORT,
    BridgedHost,
    Container,
    assert_sends,
    bound,
    receives,
)
from tests.kernel.datapath_world import ip
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]


@pytest.fixture(scope="module")
def shared() -> Iterator[BridgedHost]:
    created = BridgedHost()
    yield created
    created.remove()


@pytest.fixture
def host(shared: BridgedHost) -> Iterator[BridgedHost]:
    yield shared
    shared.run(port_hold.remove)


def start_of(container: Container, *, has_policies: bool = True, has_path: bool = True) -> CoveredStart:
    return CoveredStart(container.port.host_ifname, container.path if has_path else "", has_policies)


@pytest.mark.parametrize("has_path", [True, False])
def test_port_stays_closed_until_it_has_its_programs_and_its_containers_policies(
    host: BridgedHost, has_path: bool
) -> None:
    running, starting, hold = host.container(), host.container(is_bridged=False), PortHold()
    start, unlabelled = (start_of(starting, has_policies=it, has_path=has_path) for it in (True, False))
    assert host.run(lambda: hold.update([start])) == []
    starting.connect_to_bridge()
    assert_sends(running, host, GATEWAY, arrives=True)
    assert_sends(starting, host, GATEWAY, arrives=False, port=1)
    assert host.run(lambda: hold.update([start])) == [start]
    starting.enforce(ONLY_PORT, ONLY_PORT)
    assert host.run(lambda: hold.update([unlabelled])) == [unlabelled]
    assert_sends(running, starting, starting.address, arrives=False)
    assert host.run(lambda: hold.update([start])) == []
    assert_sends(starting, host, GATEWAY, arrives=True)
    host.run(lambda: hold.update([]))
    assert not host.run(hold.exists)


def test_closed_port_receives_nothing_even_without_arp(host: BridgedHost) -> None:
    starting = host.container()
    assert_sends(host, starting, starting.address, arrives=True)
    host.run(lambda: PortHold().update([start_of(starting)]))
    assert_sends(host, starting, starting.address, arrives=False)
    assert_sends(starting, host, GATEWAY, arrives=False)


def test_other_containers_port_is_released_with_its_first_packet(host: BridgedHost) -> None:
    starts, hold = [start_of(host.container(is_bridged=False))], PortHold()
    host.run(lambda: hold.update(starts))
    other = host.container()
    # Only the announcement can resolve the gateway in time.
    assert other.sh("sysctl", "-qw", "net.ipv4.neigh.eth0.retrans_time_ms=600000").returncode == 0
    with bound(other, "") as sender, bound(host, GATEWAY, PORT) as receiver:
        sender.sendto(b"x", (GATEWAY, PORT))
        assert not receives(receiver, is_expected=False)
        host.run(lambda: hold.update(starts))
        assert receives(receiver, is_expected=True)


def test_host_learns_the_mac_address_of_a_held_container_that_reuses_an_address(host: BridgedHost) -> None:
    starts, hold = [start_of(host.container(is_bridged=False))], PortHold()
    host.run(lambda: hold.update(starts))
    other = host.container()
    ip(host, f"neigh replace {other.address} lladdr 02:00:00:00:00:99 dev docker0 nud stale")
    assert host.sh("sysctl", "-qw", "net.ipv4.neigh.docker0.delay_first_probe_time=600").returncode == 0
    assert_sends(other, host, GATEWAY, arrives=False)
    host.run(lambda: hold.update(starts))
    assert_sends(host, other, other.address, arrives=True)


def test_pair_that_has_not_been_moved_yet_stays_closed(host: BridgedHost) -> None:
    starting = host.container(is_bridged=False)
    ip(host, "link add vethearly master docker0 up type veth peer name inner")
    host.run(lambda: PortHold().update([start_of(starting)]))
    ip(host, f"link set inner netns {starting.name}")
    ip(starting, f"addr add {starting.address}/16 dev inner", "link set inner up")
    assert_sends(starting, host, GATEWAY, arrives=False)


def test_pair_with_both_ends_on_the_host_stays_open(host: BridgedHost) -> None:
    starting, neighbour = host.container(is_bridged=False), host.container()
    ip(
        host,
        "link add vethlocal master docker0 up type veth peer name local",
        "addr add 192.0.2.1/24 dev local",
        "link set local up",
    )
    ip(neighbour, "addr add 192.0.2.2/24 dev eth0")
    host.run(lambda: PortHold().update([start_of(starting)]))
    assert_sends(host, neighbour, "192.0.2.2", arrives=True)


def test_deleted_table_is_restored(host: BridgedHost) -> None:
    starts, hold = [start_of(host.container())], PortHold()
    for _ in range(2):
        host.run(port_hold.remove)
        host.run(lambda: hold.update(starts))
        assert host.run(hold.exists)


def test_hold_of_a_dead_agent_is_reported_and_expires(host: BridgedHost, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port_hold, "HOLD_EXPIRY_S", 1)
    assert host.run(lambda: list(leftover_hold_findings())) == []
    covered = host.container(is_bridged=False)
    covered.enforce(DENY_ALL, DENY_ALL)
    host.run(lambda: PortHold().update([start_of(covered)]))
    other = host.container()
    eventually(lambda: other.sh("ping", "-c1", "-W1", GATEWAY).returncode == 0)
    assert [finding.kind for finding in host.run(lambda: list(leftover_hold_findings()))] == ["ports-held"]


def test_living_agent_renews_the_hold(host: BridgedHost, monkeypatch: pytest.MonkeyPatch) -> None:
    starts, hold = [start_of(host.container())], PortHold()
    host.run(lambda: hold.update(starts))
    assert host.sh("nft", "flush", "set", "bridge", "weave-hold", "unexpired").returncode == 0
    monkeypatch.setattr(port_hold, "RENEWAL_S", 0)
    host.run(lambda: hold.update(starts))
    assert "expires" in host.sh("nft", "list", "set", "bridge", "weave-hold", "unexpired").stdout
