"""Tests the routes and MTU in an attach request, and the reservation of the addresses of exited containers."""

from dataclasses import replace

import pytest

from core.attach.interface_settings import ROUTES_MAX
from core.defaults import DNS_SERVER, DNS_SERVER_SUBNET
from core.effects import Ok, Refusal
from core.events import AttachRequested, DetachRequested, KernelDumped
from core.facts.keys import interface_key
from core.facts.types import InterfaceRecord
from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS, TIMER
from core.kernel.objects import ContainerAddress, ContainerRoute, ContainerVeth
from core.types import RequestId
from tests.unit.core.attach.attaching_host import NETNS, Host
from tests.unit.core.playbook import ME

ROUTE = "0.0.0.0/0 10.32.0.1"
SETTINGS = InterfaceRecord("pods", (ROUTE,), 1300, (8_000_000, 64_000, 0, 0))
ATTACH = AttachRequested(RequestId(1), "c1", "eth0", NETNS, (), multicast_route=False, settings=SETTINGS)


def send_request(host: Host, event: AttachRequested | DetachRequested) -> Ok | Refusal:
    """Send a request and return its response."""
    host.process(host.book.happens(event))
    host.settle()
    return host.answers[-1].reply


def saved_settings(host: Host) -> InterfaceRecord | None:
    return host.book.replica.facts.get(ME, interface_key("c1", "eth0"), InterfaceRecord)


def test_attach_applies_the_requested_routes_and_mtu() -> None:
    host = Host()
    assert isinstance(send_request(host, ATTACH), Ok)
    objects = [item for item in host.kernel.observe() if isinstance(item, ContainerVeth | ContainerRoute)]
    assert ContainerRoute("c1", "eth0", NETNS, "0.0.0.0/0", "10.32.0.1") in objects
    assert [item.mtu for item in objects if isinstance(item, ContainerVeth)] == [1300]
    assert saved_settings(host) == SETTINGS


@pytest.mark.parametrize("destination", [DNS_SERVER_SUBNET, "224.0.0.0/4"])
def test_requested_route_replaces_the_agents_own_to_the_same_destination(destination: str) -> None:
    host = Host(dns_server_addresses=(DNS_SERVER,))
    settings = replace(SETTINGS, routes=(f"{destination} 10.32.0.1",))
    assert isinstance(send_request(host, replace(ATTACH, multicast_route=True, settings=settings)), Ok)
    assert ContainerRoute("c1", "eth0", NETNS, destination, "10.32.0.1") in host.kernel.observe()


@pytest.mark.parametrize("is_runtime_owned", [False, True])
def test_deleted_address_is_restored_unless_the_interface_belongs_to_its_runtime(is_runtime_owned: bool) -> None:
    host = Host()
    send_request(host, replace(ATTACH, settings=replace(SETTINGS, is_runtime_owned=is_runtime_owned)))
    host.kernel.lose(next(item for item in host.kernel.observe() if isinstance(item, ContainerAddress)))
    host.ops.clear()
    host.process(host.book.happens(KernelDumped(host.kernel.observe())))
    assert bool(host.ops) != is_runtime_owned
    assert [item.is_up for item in host.book.replica.interfaces.describe()] == [True]


def test_requested_mtu_is_capped_at_the_network_mtu() -> None:
    host = Host()
    send_request(host, replace(ATTACH, settings=replace(SETTINGS, mtu=9000)))
    (mtu,) = (item.mtu for item in host.kernel.observe() if isinstance(item, ContainerVeth))
    assert mtu == host.book.replica._context.config.mtu


def test_detach_deletes_the_interface_settings() -> None:
    host = Host()
    send_request(host, ATTACH)
    assert isinstance(send_request(host, DetachRequested(RequestId(2), "c1", "eth0", ())), Ok)
    assert saved_settings(host) is None


@pytest.mark.parametrize(
    ("routes", "why"),
    [
        (("10.0.0.0/8 fd00::1",), "one is IPv4, the other IPv6"),
        (("10.0.0.1/8 10.32.0.1",), "use 10.0.0.0/8"),
        (("nowhere",), "invalid route"),
        ((ROUTE,) * (ROUTES_MAX + 1), "limit 64"),
    ],
)
def test_invalid_routes_are_rejected_with_the_reason(routes: tuple[str, ...], why: str) -> None:
    reply = send_request(Host(), replace(ATTACH, settings=replace(SETTINGS, routes=routes)))
    assert isinstance(reply, Refusal)
    assert why in reply.why


def test_mtu_below_the_minimum_of_576_is_rejected() -> None:
    reply = send_request(Host(), replace(ATTACH, settings=replace(SETTINGS, mtu=300)))
    assert isinstance(reply, Refusal)
    assert "the minimum is 576" in reply.why


def test_address_of_an_exited_container_is_reused_only_after_the_release_delay() -> None:
    host = Host()
    first = send_request(host, ATTACH)
    assert isinstance(send_request(host, DetachRequested(RequestId(2), "c1", "eth0", (), is_ended=True)), Ok)
    second = send_request(host, replace(ATTACH, request=RequestId(3), container="c2", netns="/run/netns/c2"))
    assert isinstance(first, Ok)
    assert isinstance(second, Ok)
    assert second.text != first.text
    host.book.advance(RELEASE_DELAY_MS)
    host.process(host.book.fire_timer(TIMER + "c1"))
    third = send_request(host, replace(ATTACH, request=RequestId(4), container="c3", netns="/run/netns/c3"))
    assert isinstance(third, Ok)
    assert third.text == first.text
