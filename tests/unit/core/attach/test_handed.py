"""Tests veth pairs that Docker's libnetwork moves into a container: each is created once, and claims no address."""

from __future__ import annotations

import pytest

from core.events import AttachRequested, CommandReceived, ContainerGone, DetachRequested, KernelDumped, Leave
from core.kernel.objects import LibnetworkVeth
from core.types import RequestId
from tests.unit.core.attach.test_attachments import Bench, replies

MAC = "02:57:0a:20:00:05"


def ask(bench: Bench, *addresses: str, number: int = 1, mac: str = MAC, container: str = "e1") -> None:
    asked = AttachRequested(RequestId(number), container, "ethwe", "", addresses, multicast_route=True, mac=mac)
    bench.take(bench.book.happens(asked))
    bench.settle()


def pairs(bench: Bench) -> list[LibnetworkVeth]:
    return [item for item in bench.kernel.observe() if isinstance(item, LibnetworkVeth)]


@pytest.mark.parametrize("addresses", [("10.32.0.5/24",), ("192.168.1.5/24",), ()])
def test_libnetwork_attach_creates_a_veth_pair_without_claiming_an_address(addresses: tuple[str, ...]) -> None:
    bench = Bench()
    ask(bench, *addresses)
    assert replies(bench) == [" ".join(addresses)]
    (pair,) = pairs(bench)
    assert (pair.mac, pair.addresses) == (MAC, addresses)
    assert pair.host_ifname != pair.inner_ifname
    assert not bench.book.replica.allocator.held("e1")


def test_veth_pair_deleted_with_its_namespace_is_not_recreated() -> None:
    bench = Bench()
    ask(bench, "10.32.0.5/24")
    bench.kernel.lose(pairs(bench)[0])
    bench.take(bench.book.happens(KernelDumped(bench.kernel.observe())))
    bench.settle()
    assert not pairs(bench)
    assert not bench.book.replica.interfaces.describe()


def test_veth_pair_is_removed_with_its_docker_endpoint() -> None:
    bench = Bench()
    ask(bench, "10.32.0.5/24")
    bench.take(bench.book.happens(ContainerGone("e1")))
    bench.settle()
    assert not pairs(bench)
    ask(bench, "10.32.0.5/24", number=2)
    assert replies(bench) == ["10.32.0.5/24"] * 2


def test_libnetwork_veth_cannot_be_detached_manually_or_attached_twice() -> None:
    bench = Bench()
    ask(bench, "10.32.0.5/24")
    ask(bench, "10.32.0.5/24", number=2)
    bench.take(bench.book.happens(DetachRequested(RequestId(3), "e1", "ethwe", ("10.32.0.5/24",))))
    bench.settle()
    assert "already" in replies(bench)[1]
    assert "docker network disconnect" in replies(bench)[2]
    assert pairs(bench)


def test_reset_removes_the_libnetwork_veth_pair() -> None:
    bench = Bench()
    ask(bench)
    bench.take(bench.book.happens(CommandReceived(RequestId(2), Leave())))
    bench.settle()
    assert not pairs(bench)


@pytest.mark.parametrize("mac", ["02:57:0a:20:00", "03:57:0a:20:00:05", "x" * 300])
def test_invalid_mac_address_is_rejected_and_creates_no_veth_pair(mac: str) -> None:
    bench = Bench()
    ask(bench, "10.32.0.5/24", mac=mac)
    assert "MAC address" in replies(bench)[0]
    assert not pairs(bench)


def test_wrong_mtu_on_a_libnetwork_veth_is_corrected() -> None:
    bench = Bench()
    ask(bench, "10.32.0.5/24")
    (pair,) = pairs(bench)
    other = LibnetworkVeth(pair.container, pair.ifname, pair.host_ifname, pair.inner_ifname, pair.mac, 900, ())
    bench.kernel.lose(pair)
    bench.kernel.leave_behind((other,))
    bench.take(bench.book.happens(KernelDumped(bench.kernel.observe())))
    bench.settle()
    assert pairs(bench) == [pair]
