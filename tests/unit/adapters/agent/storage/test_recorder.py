"""Tests the event recorder (`--record`): events are written before they are handled, and I/O errors are harmless."""

import os
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.agent.storage import recorder as module
from adapters.agent.storage.recorder import END_SIZE, RecordedReplica, Recorder
from core.config import Config, Recovered
from core.effects import DumpKernel, Effect
from core.events import Event, KernelChanged, LinkDown, Started
from core.formats.recording import PREFIX, Decided, Failed, Recording, effect_digests
from core.log_level import LogLevel
from core.types import Instant, LinkId, PeerName
from crdt.fact import Change, Origin
from crdt.stream import Stream
from tests.support.timeouts import UNIT_TIMEOUT_S

ME = PeerName("02:00:00:00:00:01")
CONFIG = Config(ME, "n")
RECOVERED = Recovered(Origin(ME, 3), (Stream.empty(Origin(ME, 3)).append([Change("k", "k", b"1")]).delta(0),))
AT = Instant(5, 6)
LARGE_LIMIT = 1 << 20


class FakeReplica:
    """Returns the same effect for every event, and calls `on_apply` before it returns."""

    def __init__(self, on_apply: Callable[[], None] = lambda: None) -> None:
        self.events: list[Event] = []
        self.on_apply = on_apply

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        self.events.append(event)
        self.on_apply()
        return [DumpKernel()]


class RecorderHarness:
    """A recorder and the messages that it has logged."""

    def __init__(self, path: Path, size_max: int = LARGE_LIMIT, create: Callable[[Path], int] | None = None) -> None:
        self.log: list[tuple[str, str]] = []
        self.path = path
        self.replica = FakeReplica()
        self.recorder = Recorder(
            path, size_max=size_max, log=lambda level, text: self.log.append((level, text)), create=create
        )
        self.recorded = RecordedReplica(self.replica, self.recorder)

    def begin(self) -> None:
        self.recorder.begin(CONFIG, RECOVERED, 1 << 127)

    def apply(self, event: Event) -> list[Effect]:
        return self.recorded.apply(event, AT)

    @property
    def warnings(self) -> list[str]:
        return [text for level, text in self.log if level == LogLevel.WARNING]

    def read(self) -> Recording:
        return Recording(self.path.read_bytes())


def assert_writers_exited() -> None:
    """Wait for all writer threads to exit; a thread that has exited has closed its file."""
    for thread in threading.enumerate():
        if thread.name == "recorder":
            thread.join(UNIT_TIMEOUT_S)
            assert not thread.is_alive()


def test_recording_contains_config_recovered_state_events_and_end_reason(tmp_path: Path) -> None:
    harness = RecorderHarness(tmp_path / "file")
    harness.begin()
    assert harness.apply(Started()) == [DumpKernel()], "effects are passed through unchanged"
    harness.apply(KernelChanged())
    harness.recorder.end("the agent was stopped")
    harness.apply(KernelChanged())
    harness.recorder.close()
    assert harness.path.stat().st_mode & 0o777 == 0o600
    recording = harness.read()
    assert recording.begun.config == CONFIG
    assert recording.begun.entropy == 1 << 127
    assert recording.recovered == RECOVERED
    entries = list(recording.entries())
    assert [entry.told.event for entry in entries] == [Started(), KernelChanged()]
    assert entries[0].told.at == AT
    assert entries[0].decided == effect_digests([DumpKernel()])
    assert recording.ended == "the agent was stopped"
    assert not list(harness.recorder.problems())
    assert harness.log == [(LogLevel.INFO, f"recording to {harness.path}, at most {LARGE_LIMIT} bytes")]


def test_nothing_is_written_before_the_recording_begins(tmp_path: Path) -> None:
    harness = RecorderHarness(tmp_path / "file")
    harness.apply(Started())
    harness.recorder.end("never began")
    harness.recorder.close()
    assert list(tmp_path.iterdir()) == []
    assert harness.log == []


def test_replica_exception_is_recorded_with_its_event(tmp_path: Path) -> None:
    def fail() -> None:
        raise AssertionError("a bug")

    harness = RecorderHarness(tmp_path / "file")
    harness.begin()
    harness.apply(Started())
    harness.replica.on_apply = fail
    with pytest.raises(AssertionError, match="a bug"):
        harness.apply(KernelChanged())
    harness.recorder.close()
    recording = harness.read()
    last = list(recording.entries())[-1]
    assert last.told.event == KernelChanged()
    assert last.decided == Failed("AssertionError('a bug')")
    assert recording.ended == "the replica failed: AssertionError('a bug')"


def test_event_is_queued_for_writing_before_it_is_handled(tmp_path: Path) -> None:
    harness = RecorderHarness(tmp_path / "file")
    harness.begin()
    events: list[Event] = []

    def on_apply() -> None:
        harness.recorder.close()
        events.extend(entry.told.event for entry in harness.read().entries())

    harness.replica.on_apply = on_apply
    harness.apply(Started())
    assert events == [Started()]


def test_recording_stops_at_the_size_limit_and_records_the_reason(tmp_path: Path) -> None:
    size_max = END_SIZE + 2_000
    harness = RecorderHarness(tmp_path / "file", size_max)
    harness.begin()
    for number in range(100):
        assert harness.apply(LinkDown(LinkId(number), "EOF")) == [DumpKernel()]
    assert_writers_exited()
    harness.recorder.close()
    assert len(harness.replica.events) == 100
    assert size_max - END_SIZE - 200 < harness.path.stat().st_size <= size_max
    recording = harness.read()
    events = [entry.told.event for entry in recording.entries()]
    assert events == harness.replica.events[: len(events)]
    assert len(events) > 3
    assert recording.ended == f"the limit of {size_max} bytes was reached"
    assert [problem.result for problem in harness.recorder.problems()] == harness.warnings
    assert recording.torn_size == 0
    (warning,) = harness.warnings
    assert (
        warning
        == f"recording to {harness.path} has stopped: {recording.ended}; the part recorded so far can be replayed"
    )


def test_previous_recording_is_rotated(tmp_path: Path) -> None:
    for number in range(3):
        harness = RecorderHarness(tmp_path / "file")
        harness.begin()
        harness.recorder.end(f"life {number}")
        harness.recorder.close()
    recordings = {path.name: Recording(path.read_bytes()) for path in tmp_path.iterdir()}
    assert all(list(recording.entries()) == [] for recording in recordings.values())
    assert {name: recording.ended for name, recording in recordings.items()} == {"file": "life 2", "file.1": "life 1"}


def test_path_that_is_not_a_recording_is_never_rotated_or_overwritten(tmp_path: Path) -> None:
    other_file = tmp_path / "precious"
    other_file.write_bytes(b"something else")
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "link").symlink_to(other_file)
    (tmp_path / "directory").mkdir()
    for name in ("precious", "fifo", "link", "directory", "none/file"):
        harness = RecorderHarness(tmp_path / name)
        harness.begin()
        assert harness.apply(Started()) == [DumpKernel()]
        harness.recorder.close()
        (warning,) = harness.warnings
        assert warning.startswith(f"cannot record to {tmp_path / name}: ")
        assert "None" not in warning
        assert [problem.result for problem in harness.recorder.problems()] == [warning]
    assert other_file.read_bytes() == b"something else"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["directory", "fifo", "link", "precious"]
    (tmp_path / "empty").touch()
    harness = RecorderHarness(tmp_path / "empty")
    harness.begin()
    harness.recorder.close()
    assert not harness.warnings


def test_journal_larger_than_the_size_limit_prevents_recording_with_a_warning(tmp_path: Path) -> None:
    harness = RecorderHarness(tmp_path / "file", END_SIZE + 100)
    harness.begin()
    harness.apply(Started())
    harness.recorder.close()
    assert harness.warnings == [
        f"cannot record to {harness.path}: the journal's contents exceed the limit of {END_SIZE + 100} bytes"
    ]
    assert not harness.path.exists()


def test_full_disk_at_the_start_disables_recording_with_a_warning(tmp_path: Path) -> None:
    harness = RecorderHarness(tmp_path / "file", create=lambda _: os.open("/dev/full", os.O_WRONLY))
    harness.begin()
    assert harness.apply(Started()) == [DumpKernel()]
    harness.recorder.close()
    assert harness.warnings == [f"cannot record to {harness.path}: No space left on device"]


def test_write_error_stops_the_recording_with_one_warning(tmp_path: Path) -> None:
    read_fd, write_fd = os.pipe()
    harness = RecorderHarness(tmp_path / "file", create=lambda _: write_fd)
    harness.begin()
    os.close(read_fd)
    assert harness.apply(Started()) == [DumpKernel()]
    while not harness.warnings:
        assert harness.apply(KernelChanged()) == [DumpKernel()]
    harness.apply(KernelChanged())
    harness.recorder.close()
    assert harness.warnings == [
        f"recording to {harness.path} has stopped: Broken pipe; the part recorded so far can be replayed"
    ]
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(write_fd)


def test_write_error_on_the_final_record_is_logged(tmp_path: Path) -> None:
    read_fd, write_fd = os.pipe()
    harness = RecorderHarness(tmp_path / "file", create=lambda _: write_fd)
    harness.begin()
    os.close(read_fd)
    harness.recorder.end("the agent was stopped")
    harness.recorder.close()
    (warning,) = harness.warnings
    assert "Broken pipe" in warning


def test_a_disk_that_hangs_does_not_block_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "QUEUE_SIZE_MAX", 10_000)
    monkeypatch.setattr(module, "CLOSE_WAIT_S", 0.0)
    read_fd, write_fd = os.pipe()
    harness = RecorderHarness(tmp_path / "file", create=lambda _: write_fd)
    harness.begin()
    text = "x" * 1_000
    while not harness.warnings:
        assert harness.apply(LinkDown(LinkId(1), text)) == [DumpKernel()]
    harness.recorder.close()
    (warning,) = harness.warnings
    assert "the disk is too slow or not responding" in warning
    with os.fdopen(read_fd, "rb") as stuck:
        # Drain the pipe so that the writer thread can exit.
        data = stuck.read()
    assert data.startswith(PREFIX)
    recording = Recording(data)
    assert all(isinstance(entry.decided, Decided | None) for entry in recording.entries())
    assert recording.ended is not None
    assert_writers_exited()
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(write_fd)
