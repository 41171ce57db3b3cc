"""Tests that the map of reserved MAC addresses follows the desired state, also across a restart."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

import pytest

from core.kernel.anti_spoofing import ReservedMacs
from datapath.bpf import syscall
from datapath.bpf.mac_maps import NAMES, TAKEN, MacMaps
from tests.kernel.bpf.empty_maps import ENTRIES_MAX, small_maps
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
A, B, C, OTHER = "02:00:00:00:0a:01", "02:00:00:00:0b:01", "02:00:00:00:0c:01", "02:00:00:00:0a:02"


@pytest.fixture
def maps() -> Iterator[dict[str, int]]:
    with small_maps(NAMES) as created:
        yield created


def after_restart(maps: dict[str, int]) -> MacMaps:
    keys = [None]
    while key := syscall.map_next_key(maps[TAKEN], keys[-1], 8):
        keys.append(key)
    return MacMaps(maps, keys[1:])


def test_change_of_one_group_leaves_the_others_and_is_found_by_the_next_agent(maps: dict[str, int]) -> None:
    macs = MacMaps(maps, ())
    macs.set_reserved("02", [OTHER])
    assert [macs.set_reserved("01", group) for group in ([A, B], [B, A], [B, C])] == [True, False, True]
    assert set(after_restart(maps).taken()) == {ReservedMacs("01", (B, C)), ReservedMacs("02", (OTHER,))}


def test_addresses_that_do_not_fit_are_not_reported_as_reserved(maps: dict[str, int]) -> None:
    macs = MacMaps(maps, ())
    with pytest.raises(OSError, match=os.strerror(errno.E2BIG)):
        macs.set_reserved("01", [f"02:00:00:00:{number:02x}:01" for number in range(ENTRIES_MAX + 1)])
    assert macs.taken() == after_restart(maps).taken()
