"""Tests that the bridge loses the address and route of the old IP range when a host is relaunched with a new one."""

import pytest

from core.events import AttachRequested, DetachRequested, NodesListed
from core.ipam.address_range import universe_of
from sim.world.kernel import FakeKernel
from tests.unit.core.attach.exposing_host import Host

NETNS = "/run/netns/old"


def relaunched(before: Host, new_range: str, *, has_rebooted: bool = False, **changes: object) -> Host:
    stream = before.book.replica.store.stream(before.book.replica.facts.me)
    assert stream is not None
    universe = universe_of(new_range)
    kernel = FakeKernel() if has_rebooted else before.kernel
    return Host((stream.delta(0),), kernel, universe=universe, **changes)


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_range_change_removes_the_allocated_bridge_address_but_not_a_static_one(has_rebooted: bool) -> None:
    before = Host()
    before.expose("net:default", "192.168.7.7/24")
    after = relaunched(before, "10.200.0.0/24", has_rebooted=has_rebooted)
    assert (after.addresses(), after.held()) == (["192.168.7.7/24"], [])
    assert after.expose() == "10.200.0.1/24"


def test_old_bridge_address_is_kept_while_it_is_a_container_gateway() -> None:
    before = Host()
    before.expose()
    before.send_request(lambda request: AttachRequested(request, "old", "ethwe", NETNS, (), False))
    after = relaunched(before, "10.200.0.0/24")
    assert after.addresses() == ["10.32.0.1/24"]
    after.send_request(lambda request: DetachRequested(request, "old", "ethwe", ("net:10.32.0.0/24",)))
    assert (after.addresses(), after.nat_rules()) == ([], None)


@pytest.mark.parametrize(
    ("new_range", "is_node", "address"),
    [
        ("10.32.0.0/24", True, "10.32.0.1/24"),
        ("10.32.0.0/26", False, "10.32.0.1/26"),
        ("10.32.0.0/16", True, "10.32.0.1/16"),
        ("10.32.0.0/16", False, "10.32.0.1/24"),
    ],
)
def test_bridge_prefix_length_after_the_ip_range_is_resized(new_range: str, is_node: bool, address: str) -> None:
    before = Host()
    before.expose(masquerade=False)
    after = relaunched(before, new_range, is_node=is_node)
    after.process(after.book.happens(NodesListed("cluster", "me", 1, (), is_fresh=True)))
    after.settle()
    assert after.addresses() == [address]
    assert len(after.unmasked()) == 1
