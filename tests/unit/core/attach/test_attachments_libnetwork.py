"""Tests veth pairs that Docker's libnetwork moves into a container: each is created once, and claims no address."""

import pytest

from core.events import AttachRequested, CommandReceived, ContainerGone, DetachRequested, KernelDumped, Leave, PolicySet
from core.kernel.objects import LibnetworkVeth
from core.types import RequestId
from tests.unit.core.attach.attaching_host import Host, replies
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import config
from tests.unit.core.policy.policy_host import WEB_FROM_API

MAC = "02:57:0a:20:00:05"


def attach(host: Host, *addresses: str, number: int = 1, mac: str = MAC, container: str = "e1") -> None:
    request = AttachRequested(RequestId(number), container, "ethwe", "", addresses, multicast_route=True, mac=mac)
    host.process(host.book.happens(request))
    host.settle()


def pairs(host: Host | Driven) -> list[LibnetworkVeth]:
    return [item for item in host.kernel.observe() if isinstance(item, LibnetworkVeth)]


@pytest.mark.parametrize("addresses", [("10.32.0.5/24",), ("192.168.1.5/24",), ()])
def test_libnetwork_attach_creates_a_veth_pair_without_claiming_an_address(addresses: tuple[str, ...]) -> None:
    host = Host()
    attach(host, *addresses)
    assert replies(host) == [" ".join(addresses)]
    (pair,) = pairs(host)
    assert (pair.mac, pair.addresses) == (MAC, addresses)
    assert pair.host_ifname != pair.inner_ifname
    assert not host.book.replica.allocator.held("e1")


def test_veth_pair_deleted_with_its_namespace_is_not_recreated() -> None:
    host = Host()
    attach(host, "10.32.0.5/24")
    host.kernel.lose(pairs(host)[0])
    host.process(host.book.happens(KernelDumped(host.kernel.observe())))
    host.settle()
    assert not pairs(host)
    assert not host.book.replica.interfaces.describe()


@pytest.mark.parametrize("is_running", [True, False])
def test_restart_with_a_policy_forgets_only_the_endpoints_whose_veth_pair_is_gone(is_running: bool) -> None:
    host = Driven(config(datapath=True))
    host.send_request(lambda request: AttachRequested(request, "e1", "ethwe", "", ("10.32.0.5/24",), True, mac=MAC))
    host.send_request(lambda request: CommandReceived(request, PolicySet((WEB_FROM_API,), "anna")))
    (pair,) = pairs(host)
    if not is_running:
        host.kernel.lose(pair)
    store = host.book.replica.store
    streams = tuple(store.delta_for(origin, 0) for origin in store.origins())
    restarted = Driven(config(datapath=True), streams, host.kernel)
    assert pairs(restarted) == ([pair] if is_running else [])
    assert len(restarted.book.replica.interfaces.describe()) == is_running


def test_veth_pair_is_removed_with_its_docker_endpoint() -> None:
    host = Host()
    attach(host, "10.32.0.5/24")
    host.process(host.book.happens(ContainerGone("e1")))
    host.settle()
    assert not pairs(host)
    attach(host, "10.32.0.5/24", number=2)
    assert replies(host) == ["10.32.0.5/24"] * 2


def test_libnetwork_veth_cannot_be_detached_manually_or_attached_twice() -> None:
    host = Host()
    attach(host, "10.32.0.5/24")
    attach(host, "10.32.0.5/24", number=2)
    host.process(host.book.happens(DetachRequested(RequestId(3), "e1", "ethwe", ("10.32.0.5/24",))))
    host.settle()
    assert "already" in replies(host)[1]
    assert "docker network disconnect" in replies(host)[2]
    assert pairs(host)


def test_reset_removes_the_libnetwork_veth_pair() -> None:
    host = Host()
    attach(host)
    host.process(host.book.happens(CommandReceived(RequestId(2), Leave())))
    host.settle()
    assert not pairs(host)


@pytest.mark.parametrize("mac", ["02:57:0a:20:00", "03:57:0a:20:00:05", "x" * 300])
def test_invalid_mac_address_is_rejected_and_creates_no_veth_pair(mac: str) -> None:
    host = Host()
    attach(host, "10.32.0.5/24", mac=mac)
    assert "MAC address" in replies(host)[0]
    assert not pairs(host)


def test_wrong_mtu_on_a_libnetwork_veth_is_corrected() -> None:
    host = Host()
    attach(host, "10.32.0.5/24")
    (pair,) = pairs(host)
    other = LibnetworkVeth(pair.container, pair.ifname, pair.host_ifname, pair.inner_ifname, pair.mac, 900, ())
    host.kernel.lose(pair)
    host.kernel.leave_behind((other,))
    host.process(host.book.happens(KernelDumped(host.kernel.observe())))
    host.settle()
    assert pairs(host) == [pair]
