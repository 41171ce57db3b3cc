"""Tests the doctor's advice for an MTU that is too large. `tests/kernel/checks` follows it on a real host."""

import pytest

from datapath.checks.diagnostics import LaunchSettings, _mtu_advice

IPV4, DUAL_STACK = ("10.32.0.0/12",), ("10.32.0.0/12", "fd00:32::/64")


@pytest.mark.parametrize(
    ("ranges", "link_mtu", "advice"),
    [
        (IPV4, 1280, "run 'weave set --mtu 1156' on all hosts"),
        (IPV4, 626, "run 'weave set --mtu 576' on all hosts"),
        (IPV4, 625, "containers need an MTU of at least 576, so raise that of the underlay to 700"),
        (DUAL_STACK, 1400, "run 'weave set --mtu 1280' on all hosts"),
        (
            DUAL_STACK,
            1280,
            "containers need an MTU of at least 1280, so raise that of the underlay to 1404, or remove the IPv6 range "
            "from --ipalloc-range on all hosts",
        ),
    ],
)
def test_advised_mtu_fits_the_underlay_and_the_ip_version(ranges: tuple[str, ...], link_mtu: int, advice: str) -> None:
    settings = LaunchSettings("weave", 6784, mtu=1376, overhead=124, ranges=ranges, peers=(), has_password=False)
    assert _mtu_advice(settings, link_mtu, overhead=50) == advice
