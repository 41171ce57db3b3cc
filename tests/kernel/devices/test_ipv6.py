"""Tests the IPv6 settings of interfaces, also of those that cannot have IPv6."""

import errno

import pytest

from datapath.devices import ipv6
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.feature_probes import has_ipv6
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.skipif(not has_ipv6(), reason="this kernel has no IPv6")]


@in_new_namespace
def test_enabled_interface_keeps_its_addresses_while_down_and_ignores_routers() -> None:
    (ipv6.SETTINGS / "eth0/accept_ra").write_text("1")
    ipv6.disable("eth0")
    assert "inet6" not in run("ip address show eth0")
    ipv6.enable("eth0")
    run("ip address add fd00::1/64 dev eth0 nodad")
    run("ip link set eth0 down")
    assert "fd00::1/64" in run("ip address show eth0")
    assert not ipv6.accepts_router_advertisements("eth0")


@in_new_namespace
def test_mtu_below_1280_fails_only_the_request_to_enable_ipv6() -> None:
    run("ip link set eth0 mtu 1279")
    for change in (ipv6.refuse_router_advertisements, ipv6.skip_duplicate_address_detection, ipv6.disable):
        change("eth0")
    with pytest.raises(OSError, match="IPv6 is unavailable on eth0") as caught:
        ipv6.enable("eth0")
    assert caught.value.errno == errno.EAFNOSUPPORT
