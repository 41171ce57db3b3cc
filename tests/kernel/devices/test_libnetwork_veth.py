"""Tests veth pairs whose container end Docker moves into a namespace: they are still tracked, repaired and removed."""

from collections.abc import Iterator

import pytest

from core.kernel.objects import Done, LibnetworkVeth, Verb
from tests.kernel.datapath_world import MTU, Host, Namespace, devices, endpoint, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
PAIR = LibnetworkVeth("e1", "ethwe", "vethwepl000000a", "vethwepg000000a", "02:57:0a:20:00:05", MTU, ("10.32.0.5/12",))


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(1)
    created.create(*devices(1))
    yield created
    created.remove()


def container_of(host: Host) -> Namespace:
    container = Namespace()
    host.containers.append(container)
    return container


def move_into(host: Host, container: Namespace) -> None:
    """Move the inner end into a container and configure it, as libnetwork does."""
    sh("ip", "-n", host.name, "link", "set", PAIR.inner_ifname, "netns", container.name)
    sh("ip", "-n", container.name, "link", "set", PAIR.inner_ifname, "name", "ethwe0")
    sh("ip", "-n", container.name, "addr", "add", "10.32.0.5/12", "dev", "ethwe0")
    sh("ip", "-n", container.name, "link", "set", "ethwe0", "up")


def test_moved_veth_is_tracked_carries_traffic_and_goes_with_its_namespace(host: Host) -> None:
    host.create(PAIR)
    owner, other = container_of(host), container_of(host)
    host.create(*endpoint(other, 9, "10.32.0.9/12"))
    move_into(host, owner)
    host.restart()
    assert PAIR in host.observe()
    assert PAIR.mac in sh("ip", "-n", owner.name, "link", "show", "ethwe0")
    assert owner.sh("ping", "-c2", "-i0.1", "-W2", "10.32.0.9").returncode == 0
    host.containers.remove(owner)
    owner.remove()
    for _ in range(1000):
        if PAIR not in host.observe():
            break
    assert not any(isinstance(item, LibnetworkVeth) for item in host.observe())


def test_veth_removed_from_the_bridge_is_repaired_in_place(host: Host) -> None:
    host.create(PAIR)
    owner = container_of(host)
    move_into(host, owner)
    sh("ip", "-n", host.name, "link", "set", PAIR.host_ifname, "nomaster")
    veth = next(item for item in host.observe() if isinstance(item, LibnetworkVeth))
    assert not veth.is_intact
    assert host.execute(Verb.CHANGE, PAIR) == Done()
    assert PAIR in host.observe()
    assert "ethwe0" in owner.sh("ip", "link").stdout


def test_remove_and_remove_all_delete_both_ends_of_the_veth_pair(host: Host) -> None:
    host.create(PAIR)
    assert host.execute(Verb.REMOVE, PAIR) == Done()
    assert "vethwep" not in host.sh("ip", "link").stdout
    host.create(PAIR)
    host.run(host.driver.remove_all)
    assert "vethwep" not in host.sh("ip", "link").stdout
