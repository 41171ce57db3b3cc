"""Tests that what is written to the policy maps is read back from the kernel unchanged."""

from collections.abc import Iterator

import pytest

from core.kernel.policy_objects import (
    ANY_PROTOCOL,
    NO_SET,
    AddressClass,
    BlockClass,
    BridgeClass,
    ClassId,
    PolicyChange,
    PolicyRule,
    SetId,
)
from datapath.bpf.policy_maps import BRIDGE_CLASSES, NAMES, PolicyMaps, PortPolicy
from tests.kernel.bpf.empty_maps import small_maps
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
SET, CLASS = SetId(0xFFFF_FFFE), ClassId(7)


@pytest.fixture
def maps() -> Iterator[dict[str, int]]:
    with small_maps((*NAMES, BRIDGE_CLASSES)) as created:
        yield created


def test_entries_of_both_ip_versions_and_all_port_prefixes_round_trip(maps: dict[str, int]) -> None:
    entries = (
        *(AddressClass(address, CLASS) for address in ("10.32.0.1", "fd00::1")),
        *(BridgeClass(address, CLASS) for address in ("10.32.0.1", "fd00::2")),
        *(BlockClass(cidr, CLASS) for cidr in ("0.0.0.0/0", "192.0.2.128/25", "::/0", "fd00::/8")),
        PolicyRule(SET, CLASS, ANY_PROTOCOL, 0, 0, is_allowed=False),
        PolicyRule(SET, CLASS, 17, 0, 0, is_allowed=True),
        PolicyRule(SET, CLASS, 6, 8192, 4, is_allowed=True),
        PolicyRule(SET, CLASS, 6, 443, 16, is_allowed=False),
    )
    PolicyMaps(maps).change(PolicyChange(entries, ()))
    assert set(PolicyMaps(maps).entries()) == set(entries)
    PolicyMaps(maps).change(PolicyChange((), entries[::2]))
    assert set(PolicyMaps(maps).entries()) == set(entries[1::2])


def test_address_that_has_moved_outlives_the_removal_of_its_former_interface(maps: dict[str, int]) -> None:
    policy, moved = PolicyMaps(maps), PortPolicy(SET, NO_SET, ("10.32.0.1",), may_forward=True)
    policy.set_port(10, PortPolicy(NO_SET, SET, ("10.32.0.1", "fd00::1")))
    policy.set_port(11, moved)
    assert PolicyMaps(maps).has_senders()
    assert [policy.remove_port(10), policy.remove_port(10)] == [True, False]
    restarted = PolicyMaps(maps)
    assert (restarted.interfaces(), restarted.port(11), restarted.has_senders()) == ((11,), moved, False)
