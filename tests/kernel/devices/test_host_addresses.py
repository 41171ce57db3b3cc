"""Tests that the DNS server learns of changes to the host's addresses."""

import select

import pytest

from datapath.devices import host_addresses
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize(("address", "flags"), [("192.0.2.1", ""), ("fd00::1", "nodad")])
@in_new_namespace
def test_subscriber_is_woken_when_an_address_is_added_or_removed(address: str, flags: str) -> None:
    # Without the pair, no link-local address causes a notification.
    run("ip link del eth0")
    run("ip link add lan type bridge")
    run("ip link set lan addrgenmode none")
    run("ip link set lan up")
    for change, expected in ((f"add {address}/32 {flags}", (address,)), (f"del {address}/32", ())):
        with host_addresses.subscribe() as subscription:
            run(f"ip address {change} dev lan")
            assert select.select([subscription], [], [], TIMEOUT_S)[0]
        assert host_addresses.read("lan") == expected
