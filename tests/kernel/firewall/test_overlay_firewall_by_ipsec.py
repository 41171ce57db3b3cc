"""Tests the IPsec policies that block unencrypted VXLAN on kernels that lack the necessary nftables support."""

import errno
from collections.abc import Iterator
from typing import Any

import pytest

from core.kernel.objects import Done, OverlayFirewall, PlaintextPeer, Unchanged, Verb
from core.kernel.plan import plan
from datapath.firewall import nftables, overlay_firewall, overlay_firewall_by_ipsec
from tests.kernel.datapath_world import PORT, Host, ipv6_underlay, pair
from tests.kernel.firewall.vxlan_injection import (
    NOBODY,
    SECURITY_TYPES,
    check_firewall_over_ipv6,
    gets_through,
    inject,
    injected_count,
    security_objects,
    sends_as,
)
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
World = tuple[Host, Host, tuple[str, str]]
UNSUPPORTED = "Operation not supported"


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    world = pair()
    yield world
    for host in world[:2]:
        host.remove()


@pytest.fixture
def world(shared_world: World, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Two connected hosts, on which `nft` fails as on a kernel whose nftables has no IPv4 support."""

    def run(*_: str, script: Any = None) -> str:
        raise OSError(errno.EOPNOTSUPP if script else errno.ENOENT, UNSUPPORTED)

    monkeypatch.setattr(nftables, "run", run)
    overlay_firewall.can_match_source.cache_clear()
    assert gets_through(shared_world)
    yield shared_world
    for host in shared_world[:2]:
        host.execute(Verb.REMOVE, OverlayFirewall(PORT))
        assert host.sh("ip", "xfrm", "policy").stdout == ""
    overlay_firewall.can_match_source.cache_clear()


def trust_each_other(world: World) -> World:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), PlaintextPeer(address_b))
    b.create(OverlayFirewall(PORT), PlaintextPeer(address_a))
    assert gets_through(world)
    return world


def received(host: Host, other: Host) -> int:
    """Return the number of bytes that a host has received from another over VXLAN."""
    return host.run(lambda: host.driver.traffic([other.number]))[other.number][1]


def test_outbound_vxlan_to_an_untrusted_host_is_dropped(world: World) -> None:
    a, b, _ = world
    a.create(OverlayFirewall(PORT))
    before = received(b, a)
    assert not gets_through(world)
    assert received(b, a) == before > 0


def test_inbound_vxlan_from_an_untrusted_host_is_dropped(world: World) -> None:
    a, b, (_, address_b) = world
    b.create(OverlayFirewall(PORT))
    before = injected_count(b), received(b, a)
    inject(a, address_b)
    assert not gets_through(world)
    assert (injected_count(b), received(b, a)) == before


def test_plaintext_vxlan_passes_only_while_the_peer_is_trusted(world: World) -> None:
    _, b, (address_a, _) = trust_each_other(world)
    assert b.execute(Verb.REMOVE, PlaintextPeer(address_a)) == Done()
    assert b.execute(Verb.REMOVE, PlaintextPeer(address_a)) == Unchanged()
    assert not gets_through(world)


@pytest.mark.parametrize("user", [0, NOBODY])
def test_vxlan_sent_by_a_local_process_to_a_neighbour_is_dropped(world: World, user: int) -> None:
    a, b, (_, address_b) = trust_each_other(world)
    before = injected_count(b)
    sends_as(a, address_b, user)
    assert injected_count(b) == before


def test_ipsec_fallback_also_filters_an_ipv6_underlay(world: World) -> None:
    with ipv6_underlay(*world) as (_, __, (address_a, address_b)):
        check_firewall_over_ipv6(world, address_a, address_b)


def test_reconciler_creates_and_repairs_the_fallback_ipsec_policies(world: World) -> None:
    a, _, (_, address_b) = world
    desired = (OverlayFirewall(PORT), PlaintextPeer(address_b))
    for damage in ("", "ip xfrm policy delete dir in proto udp dport 6784", "ip xfrm policy flush"):
        if damage:
            assert a.sh(*damage.split()).returncode == 0
        ops = plan(desired, security_objects(a), may_remove=True)
        assert ops, damage
        assert [a.execute(op.verb, op.object) for op in ops] == [Done()] * len(ops)
        assert sorted(security_objects(a), key=str) == sorted(desired, key=str)


def test_nftables_table_replaces_the_ipsec_policies_once_it_is_supported(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, _, _ = trust_each_other(world)
    monkeypatch.undo()
    overlay_firewall.can_match_source.cache_clear()
    a.create(OverlayFirewall(PORT))
    assert a.sh("ip", "xfrm", "policy").stdout == ""
    assert [item for item in a.observe() if isinstance(item, SECURITY_TYPES)] == [OverlayFirewall(PORT)]


def test_kernel_without_nftables_and_xfrm_is_detected_as_unsupported(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = world[0]
    assert host.run(overlay_firewall.unsupported_reason) == ""
    assert host.sh("ip", "xfrm", "policy").stdout == ""

    def raise_unsupported(_: int) -> None:
        raise OSError(errno.EPROTONOSUPPORT, "Protocol not supported")

    monkeypatch.setattr(overlay_firewall_by_ipsec, "check_support", raise_unsupported)
    assert "CONFIG_XFRM_USER" in host.run(overlay_firewall.unsupported_reason)
