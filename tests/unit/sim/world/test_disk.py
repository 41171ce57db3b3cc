"""Tests the simulated disk: a power failure can lose exactly the writes that a real disk could lose."""

import random

import pytest

from core.effects import Persist
from core.types import Ticket
from crdt.fact import Change, Origin
from crdt.stream import Stream
from sim.world.disk import FULL, READ_ONLY, SECOND_LIFE, BrokenJournal, Disk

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


def recovered_count(disk: Disk, origin: Origin = ME) -> int:
    """Return how many facts of a stream are recovered after a restart."""
    return max((delta.head.seq for delta in disk.recover(0).streams if delta.origin == origin), default=0)


def outcomes(*, power: bool, sync: bool, in_progress: int = 0, lying: bool = False) -> dict[int, int]:
    """Return a histogram of how many commits survive a crash, out of four completed ones and `in_progress` more."""
    histogram: dict[int, int] = {}
    for seed in range(400):
        disk = Disk("me")
        disk.lie(lying)
        writer = Writer(disk)
        for _ in range(4):
            assert writer.write(sync=sync) == [""]
        for _ in range(in_progress):
            writer.begin(sync=sync)
        if in_progress:
            disk.write()
        disk.crash(random.Random(seed), power=power)
        recovered = recovered_count(disk)
        histogram[recovered] = histogram.get(recovered, 0) + 1
    return histogram


def test_synced_commits_survive_a_crash_and_a_power_failure() -> None:
    assert outcomes(power=True, sync=True) == {4: 400}
    assert outcomes(power=False, sync=True) == {4: 400}


def test_unsynced_commits_survive_a_crash_but_not_always_a_power_failure() -> None:
    assert outcomes(power=False, sync=False) == {4: 400}
    assert sorted(outcomes(power=True, sync=False)) == [0, 1, 2, 3, 4]


def test_transaction_in_progress_is_atomic_across_a_process_crash() -> None:
    assert sorted(outcomes(power=False, sync=True, in_progress=3)) == [4, 7]


def test_power_failure_keeps_a_prefix_of_the_commits_in_progress() -> None:
    assert sorted(outcomes(power=True, sync=True, in_progress=2)) == [4, 5, 6]


def test_queued_commit_is_lost_in_a_crash() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.begin()
    disk.crash(random.Random(1), power=False)
    assert recovered_count(disk) == 0


def test_torn_record_is_dropped_and_earlier_records_are_kept() -> None:
    torn = 0
    for seed in range(200):
        disk = Disk("me")
        writer = Writer(disk)
        writer.write(2)
        writer.begin()
        disk.write()
        disk.crash(random.Random(seed), power=True)
        recovered = recovered_count(disk)
        torn += disk.torn_count
        assert recovered == 2 if disk.torn_count else recovered in (2, 3)
        restarted = Writer(disk)
        restarted.stream = Stream.empty(ME).append([Change(f"key/{seq}", "kind.1", b"x") for seq in range(recovered)])
        assert restarted.write() == [""], "the journal continues after its last intact record"
        assert recovered_count(disk) == recovered + 1
    assert torn > 20


def test_lying_fsync_loses_acknowledged_commits_only_in_a_power_failure() -> None:
    assert sorted(outcomes(power=True, sync=True, lying=True)) == [0, 1, 2, 3, 4]
    assert outcomes(power=False, sync=True, lying=True) == {4: 400}, "the page cache survives a process crash"


def test_clearing_the_lying_fsync_fault_flushes_all_commits() -> None:
    disk = Disk("me")
    disk.lie(True)
    Writer(disk).write(3)
    disk.lie(False)
    disk.crash(random.Random(1), power=True)
    assert recovered_count(disk) == 3
    assert not disk.has_forgotten


def test_power_failure_with_a_lying_fsync_recovers_fewer_facts_than_written() -> None:
    disk = Disk("me")
    disk.lie(True)
    Writer(disk).write(3)
    disk.crash(random.Random(1), power=True)
    assert recovered_count(disk) < 3


def test_queued_commits_share_a_transaction_and_complete_in_order() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.begin(sync=False)
    assert disk.has_waiting
    assert not disk.is_urgent
    writer.begin(sync=True)
    assert disk.is_urgent
    assert disk.write(), "one of the commits requires an fsync"
    assert disk.is_busy
    writer.begin(sync=False)
    assert [persist.ticket for persist, why in disk.finish() if not why] == [1, 2]
    assert not disk.is_busy
    assert disk.has_waiting


@pytest.mark.parametrize(("fault", "why"), [("is_full", FULL), ("is_read_only", READ_ONLY)])
def test_full_or_read_only_disk_fails_commits_and_those_that_depend_on_them(fault: str, why: str) -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.write()
    setattr(disk, fault, True)
    assert writer.write(2) == [why, why]
    setattr(disk, fault, False)
    assert writer.write() == ["an earlier commit failed"]
    assert recovered_count(disk) == 1


def test_failed_commit_of_one_fact_stream_does_not_affect_another() -> None:
    disk = Disk("me")
    mine, theirs = Writer(disk), Writer(disk, OTHER)
    disk.is_full = True
    theirs.write(sync=False)
    disk.is_full = False
    assert mine.write() == [""]
    assert (recovered_count(disk), recovered_count(disk, OTHER)) == (1, 0)


def test_rollback_restores_the_state_of_the_backup() -> None:
    disk = Disk("me")
    writer = Writer(disk)
    writer.write(2)
    disk.back_up()
    writer.write(3)
    disk.roll_back()
    assert disk.has_forgotten
    assert recovered_count(disk) == 2
    assert not disk.has_forgotten, "recovery clears the flag"


def test_wiped_disk_derives_a_new_incarnation_from_the_clock_even_if_it_is_behind() -> None:
    disk = Disk("me")
    assert disk.recover(99).origin == ME, "a new disk starts at incarnation 1"
    Writer(disk).write()
    disk.wipe()
    assert disk.recover(99).origin == Origin("me", 99)
    disk.wipe()
    assert disk.recover(-500).origin == Origin("me", SECOND_LIFE)
    assert disk.recover(99).origin == Origin("me", SECOND_LIFE), "the incarnation is stable once chosen"


def receive_fork(disk: Disk) -> Writer:
    """Commit a fact, and begin to write the peers' version of the stream, which has another with that number."""
    writer = Writer(disk)
    writer.write()
    theirs = Stream.empty(ME).append([Change("key/0", "kind.1", b"y")])
    writer.disk.begin(Persist(Ticket(2), (theirs.delta(0),), (), True))
    writer.disk.write()
    return writer


def test_a_restored_host_keeps_its_own_version_of_a_stream_of_which_peers_have_another() -> None:
    disk = Disk("me")
    disk.roll_back()
    writer = receive_fork(disk)
    assert [why for _, why in disk.finish()] == [""]
    assert disk.head(ME) == writer.stream.head


@pytest.mark.parametrize("dropped", [(), (ME,)])
def test_a_restored_host_discards_a_stream_that_mixes_its_version_with_a_longer_one(
    dropped: tuple[Origin, ...],
) -> None:
    disk = Disk("me")
    disk.roll_back()
    Writer(disk).write()
    theirs = Stream.empty(ME).append([Change(f"key/{number}", "kind.1", b"y") for number in range(2)])
    disk.begin(Persist(Ticket(2), (theirs.delta(1),), dropped, True))
    disk.write()
    disk.finish()
    assert disk.head(ME) is None
    assert disk.recover(0).origin.incarnation > ME.incarnation


def test_a_fork_breaks_a_journal_that_has_lost_nothing() -> None:
    disk = Disk("me")
    receive_fork(disk)
    with pytest.raises(BrokenJournal):
        disk.finish()
