"""Tests the simulated disk: a power failure can lose exactly the writes that a real disk could lose."""

from __future__ import annotations

import random

import pytest

from core.effects import Persist
from core.types import Ticket
from crdt.fact import Change, Origin
from crdt.stream import Stream
from sim.world.disk import FULL, READ_ONLY, SECOND_LIFE, Disk

ME, OTHER = Origin("me", 1), Origin("other", 1)


class Writer:
    """Writes a fact stream to a disk, one fact per commit."""

    def __init__(self, disk: Disk, origin: Origin = ME) -> None:
        self.disk = disk
        self.stream = Stream.empty(origin)
        self.tickets = 0

    def begin(self, *, sync: bool = True) -> None:
        self.tickets += 1
        known = self.stream.head.seq
        self.stream = self.stream.append([Change(f"key/{known}", "kind.1", b"x")])
        self.disk.begin(Persist(Ticket(self.tickets), (self.stream.delta(known),), (), sync))

    def write(self, count: int = 1, *, sync: bool = True) -> list[str]:
        for _ in range(count):
            self.begin(sync=sync)
        self.disk.write()
        return [why for _, why in self.disk.finish()]


def kept(disk: Disk, origin: Origin = ME) -> int:
    """Return how many facts of a stream are recovered after a restart."""
    return max((delta.head.seq for delta in disk.recover(0).streams if delta.origin == origin), default=0)


def outcomes(*, power: bool, sync: bool, under_way: int = 0, lying: bool = False) -> dict[int, int]:
    """Return a histogram of how many commits survive a crash, out of four completed ones and `under_way` more."""
    found: dict[int, int] = {}
    for seed in range(400):
        disk = Disk("me")
        disk.lie(lying)
        writer = Writer(disk)
        for _ in range(4):
            assert writer.write(sync=sync) == [""]
        for _ in range(under_way):
            writer.begin(sync=sync)
        if under_way:
            disk.write()
        disk.crash(random.Random(seed), power=power)
        left = kept(disk)
        found[left] = found.get(left, 0) + 1
    return found


def test_synced_commits_survive_a_crash_and_a_power_failure() -> None:
    assert outcomes(power=True, sync=True) == {4: 400}
    assert outcomes(power=False, sync=True) == {4: 400}


def test_unsynced_commits_survive_a_crash_but_not_always_a_power_failure() -> None:
    assert outcomes(power=False, sync=False) == {4: 400}
    assert sorted(outcomes(power=True, sync=False)) == [0, 1, 2, 3, 4]


def test_transaction_in_progress_is_atomic_across_a_process_crash() -> None:
    assert sorted(outcomes(power=False, sync=True, under_way=3)) == [4, 7]


def test_power_failure_keeps_a_prefix_of_the_commits_in_progress() -> None:
    assert sorted(outcomes(power=True, sync=True, under_way=2)) == [4, 5, 6]


def test_queued_commit_is_lost_in_a_crash() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.begin()
    disk.crash(random.Random(1), power=False)
    assert kept(disk) == 0


def test_torn_record_is_dropped_and_earlier_records_are_kept() -> None:
    torn = 0
    for seed in range(200):
        disk = Disk("me")
        writer = Writer(disk)
        writer.write(2)
        writer.begin()
        disk.write()
        disk.crash(random.Random(seed), power=True)
        left = kept(disk)
        torn += disk.torn_count
        assert left == 2 if disk.torn_count else left in (2, 3)
        again = Writer(disk)
        again.stream = Stream.empty(ME).append([Change(f"key/{seq}", "kind.1", b"x") for seq in range(left)])
        assert again.write() == [""], "the journal goes on where it ends"
        assert kept(disk) == left + 1
    assert torn > 20


def test_lying_fsync_loses_acknowledged_commits_only_in_a_power_failure() -> None:
    assert sorted(outcomes(power=True, sync=True, lying=True)) == [0, 1, 2, 3, 4]
    assert outcomes(power=False, sync=True, lying=True) == {4: 400}, "the machine's memory is still there"


def test_clearing_the_lying_fsync_fault_flushes_all_commits() -> None:
    disk = Disk("me")
    disk.lie(True)
    Writer(disk).write(3)
    disk.lie(False)
    disk.crash(random.Random(1), power=True)
    assert kept(disk) == 3
    assert not disk.has_forgotten


def test_power_failure_with_a_lying_fsync_recovers_fewer_facts_than_written() -> None:
    disk = Disk("me")
    disk.lie(True)
    Writer(disk).write(3)
    disk.crash(random.Random(1), power=True)
    assert kept(disk) < 3


def test_queued_commits_share_a_transaction_and_complete_in_order() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.begin(sync=False)
    assert disk.has_waiting
    assert not disk.is_urgent
    writer.begin(sync=True)
    assert disk.is_urgent
    assert disk.write(), "one of them is synced"
    assert disk.is_busy
    writer.begin(sync=False)
    assert [persist.ticket for persist, why in disk.finish() if not why] == [1, 2]
    assert not disk.is_busy
    assert disk.has_waiting


@pytest.mark.parametrize(("trouble", "why"), [("is_full", FULL), ("is_read_only", READ_ONLY)])
def test_full_or_read_only_disk_fails_commits_and_those_that_depend_on_them(trouble: str, why: str) -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.write()
    setattr(disk, trouble, True)
    assert writer.write(2) == [why, why]
    setattr(disk, trouble, False)
    assert writer.write() == ["an earlier commit failed"]
    assert kept(disk) == 1


def test_failed_commit_of_one_fact_stream_does_not_affect_another() -> None:
    disk = Disk("me")
    mine, theirs = Writer(disk), Writer(disk, OTHER)
    disk.is_full = True
    theirs.write(sync=False)
    disk.is_full = False
    assert mine.write() == [""]
    assert (kept(disk), kept(disk, OTHER)) == (1, 0)


def test_rollback_restores_the_state_of_the_backup() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.write(2)
    disk.back_up()
    writer.write(3)
    disk.roll_back()
    assert disk.has_forgotten
    assert kept(disk) == 2
    assert not disk.has_forgotten, "the next life has begun"


def test_wiped_disk_derives_a_new_incarnation_from_the_clock_even_if_it_is_behind() -> None:
    disk = Disk("me")
    assert disk.recover(99).origin == ME, "the first life is the first"
    Writer(disk).write()
    disk.wipe()
    assert disk.recover(99).origin == Origin("me", 99)
    disk.wipe()
    assert disk.recover(-500).origin == Origin("me", SECOND_LIFE)
    assert disk.recover(99).origin == Origin("me", SECOND_LIFE), "a name is kept"
