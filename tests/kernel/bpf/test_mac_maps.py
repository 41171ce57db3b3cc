"""Tests that the map of reserved MAC addresses follows the desired state, also across a restart."""

import errno
import os
from collections.abc import Iterator

import pytest

from core.kernel.anti_spoofing import ReservedMacs
from datapath.bpf import syscall
from datapath.bpf.mac_maps import MAC_SUBNET, NAMES, SUBNETS, TAKEN, MacMaps
from tests.kernel.bpf.empty_maps import ENTRIES_MAX, small_maps
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
A, B, C, OTHER = "02:00:00:00:0a:01", "02:00:00:00:0b:01", "02:00:00:00:0c:01", "02:00:00:00:0a:02"
RED, GREEN = "10.2.1.0/24", "fd00:2::/64"


@pytest.fixture
def maps() -> Iterator[dict[str, int]]:
    with small_maps(NAMES) as created:
        yield created


def keys_of(fd: int, size: int) -> Iterator[bytes]:
    key = None
    while key := syscall.map_next_key(fd, key, size):
        yield key


def after_restart(maps: dict[str, int]) -> MacMaps:
    return MacMaps(maps, keys_of(maps[TAKEN], 8), keys_of(maps[SUBNETS], MAC_SUBNET.size))


def test_change_of_one_group_leaves_the_others_and_is_found_by_the_next_agent(maps: dict[str, int]) -> None:
    macs = MacMaps(maps, (), ())
    macs.set_reserved(ReservedMacs("02", (OTHER,)))
    assert [macs.set_reserved(ReservedMacs("01", group)) for group in ((A, B), (B, A), (B, C))] == [True, False, True]
    assert set(after_restart(maps).taken()) == {ReservedMacs("01", (B, C)), ReservedMacs("02", (OTHER,))}


def test_subnets_follow_their_container_across_restarts(maps: dict[str, int]) -> None:
    for subnets in ((), ((A, RED), (A, GREEN)), ((A, GREEN), (B, RED)), ()):
        reserved = ReservedMacs("01", (A, B), subnets)
        assert [after_restart(maps).set_reserved(reserved) for _ in range(2)] == [True, False]
        assert list(after_restart(maps).taken()) == [reserved]


def test_addresses_that_do_not_fit_are_not_reported_as_reserved(maps: dict[str, int]) -> None:
    macs = MacMaps(maps, (), ())
    many = tuple(f"02:00:00:00:{number:02x}:01" for number in range(ENTRIES_MAX + 1))
    with pytest.raises(OSError, match=os.strerror(errno.E2BIG)):
        macs.set_reserved(ReservedMacs("01", many))
    assert list(macs.taken()) == list(after_restart(maps).taken())


def test_remains_of_an_interrupted_write_are_reported_and_removed(maps: dict[str, int]) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        MacMaps(maps, (), ()).set_reserved(ReservedMacs("01", (A, B, C), ((A, RED), (B, RED), (C, RED))))
    macs = after_restart(maps)
    assert [reserved.subnets for reserved in macs.taken()] == [((A, RED), (B, ""), (C, ""))]
    macs.set_reserved(ReservedMacs("01", ()))
    assert not list(after_restart(maps).taken())
