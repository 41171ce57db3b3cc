"""Tests which routes of an internal device the doctor attributes to the kernel."""

from types import SimpleNamespace

import pytest

from datapath.checks.foreign_addresses import _is_automatic

UNSPEC, KERNEL, BOOT, DHCP = 0, 2, 3, 16
MAIN, LOCAL = 254, 255


@pytest.mark.parametrize(
    ("protocol", "table", "is_automatic"),
    [
        pytest.param(KERNEL, MAIN, True, id="link-local prefix"),
        pytest.param(KERNEL, LOCAL, True, id="multicast"),
        pytest.param(BOOT, LOCAL, True, id="multicast before Linux 5.11"),
        pytest.param(BOOT, MAIN, False, id="ip route add"),
        pytest.param(DHCP, MAIN, False, id="DHCP client"),
        pytest.param(UNSPEC, MAIN, False, id="program that sets no protocol"),
    ],
)
def test_only_the_kernels_own_routes_are_ignored(protocol: int, table: int, is_automatic: bool) -> None:
    assert _is_automatic(SimpleNamespace(protocol=protocol, table=table)) is is_automatic
