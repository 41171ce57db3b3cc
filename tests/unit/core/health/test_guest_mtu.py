"""Tests the warning about a bridge whose MTU differs from the overlay's."""

import pytest

from core.health.guest_mtu import guest_mtu_finding


def test_bridge_with_a_larger_mtu_is_reported_with_the_command_that_fixes_it() -> None:
    finding = guest_mtu_finding("br0", 1377, 1376)
    assert finding is not None
    assert "'ip link set br0 mtu 1376'" in finding.advice


def test_bridge_with_a_smaller_mtu_is_reported_with_the_commands_that_fix_it() -> None:
    finding = guest_mtu_finding("br0", 1375, 1376)
    assert finding is not None
    assert "'ip link set br0 mtu 1376 && weave attach-bridge br0'" in finding.advice


@pytest.mark.parametrize(("bridge_mtu", "overlay_mtu"), [(1376, 1376), (1500, 0), (0, 1376)])
def test_nothing_is_reported_if_frames_fit_or_an_mtu_is_unknown(bridge_mtu: int, overlay_mtu: int) -> None:
    assert guest_mtu_finding("br0", bridge_mtu, overlay_mtu) is None


@pytest.mark.parametrize(("bridge_mtu", "is_advised"), [(1280, True), (1279, False)])
def test_lowering_the_networks_mtu_is_advised_only_if_ipv6_allows_it(bridge_mtu: int, is_advised: bool) -> None:
    finding = guest_mtu_finding("br0", bridge_mtu, 1376)
    assert finding is not None
    assert ("weave set --mtu" in finding.advice) == is_advised
