"""Tests that the addresses of `weave expose` are told apart from those of an administrator."""

from pathlib import Path

import pytest

from core.kernel.nat_objects import BridgeAddress
from datapath.devices import exposed_addresses
from datapath.netlink.interfaces import find_created
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def observed(bridge: str) -> list[BridgeAddress]:
    return list(exposed_addresses.observe(find_created(bridge)))


@pytest.mark.parametrize(
    ("bridge", "cidr"), [("weave", "10.32.0.1/12"), ("weave", "fd00::1/64"), ("a-longer-name", "10.32.0.1/12")]
)
@in_new_namespace
def test_address_of_an_administrator_becomes_ours_only_when_it_is_exposed(bridge: str, cidr: str) -> None:
    address = BridgeAddress(bridge, cidr)
    run(f"ip link add {bridge} up type bridge")
    run(f"ip address add {cidr} dev {bridge}")
    assert observed(bridge) == []
    for _ in range(2):
        exposed_addresses.ensure(address)
        assert observed(bridge) == [address]
    assert [exposed_addresses.remove(address) for _ in range(2)] == [True, False]


@in_new_namespace
def test_hiding_the_first_address_of_a_subnet_keeps_the_second() -> None:
    run("ip link add weave up type bridge")
    for device in ("all", "weave"):
        Path(f"/proc/sys/net/ipv4/conf/{device}/promote_secondaries").write_text("0")
    first, second = (BridgeAddress("weave", f"10.32.0.{number}/12") for number in (1, 2))
    exposed_addresses.ensure(first)
    exposed_addresses.ensure(second)
    exposed_addresses.remove(first)
    assert observed("weave") == [second]
