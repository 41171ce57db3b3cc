"""Tests the event recorder (`--record`): events are written before they are handled, and I/O errors are harmless."""

from __future__ import annotations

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
FOUND = Recovered(Origin(ME, 3), (Stream.empty(Origin(ME, 3)).append([Change("k", "k", b"1")]).delta(0),))
AT = Instant(5, 6)
PLENTY = 1 << 20


class FakeReplica:
    """Returns the same effect for every event, and calls `look` before it returns."""

    def __init__(self, look: Callable[[], None] = lambda: None) -> None:
        self.told: list[Event] = []
        self.look = look

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        self.told.append(event)
        self.look()
        return [DumpKernel()]


class Stage:
    """A recorder and the messages that it has logged."""

    def __init__(self, path: Path, size_max: int = PLENTY, create: Callable[[Path], int] | None = None) -> None:
        self.said: list[tuple[str, str]] = []
        self.path = path
        self.replica = FakeReplica()
        self.recorder = Recorder(
            path, size_max=size_max, note=lambda level, text: self.said.append((level, text)), create=create
        )
        self.recorded = RecordedReplica(self.replica, self.recorder)

    def begin(self) -> None:
        self.recorder.begin(CONFIG, FOUND, 1 << 127)

    def tell(self, event: Event) -> list[Effect]:
        return self.recorded.apply(event, AT)

    @property
    def warnings(self) -> list[str]:
        return [text for level, text in self.said if level == LogLevel.WARNING]

    def read(self) -> Recording:
        return Recording(self.path.read_bytes())


def assert_all_let_go() -> None:
    """Wait for all writer threads to exit; a thread that has exited has closed its file."""
    for thread in threading.enumerate():
        if thread.name == "recorder":
            thread.join(UNIT_TIMEOUT_S)
            assert not thread.is_alive()


def test_recording_contains_config_recovered_state_events_and_end_reason(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "file")
    stage.begin()
    assert stage.tell(Started()) == [DumpKernel()], "decisions pass unchanged"
    stage.tell(KernelChanged())
    stage.recorder.end("the agent was stopped")
    stage.tell(KernelChanged())
    stage.recorder.close()
    assert stage.path.stat().st_mode & 0o777 == 0o600
    recording = stage.read()
    assert recording.begun.config == CONFIG
    assert recording.begun.entropy == 1 << 127
    assert recording.recovered == FOUND
    entries = list(recording.entries())
    assert [entry.told.event for entry in entries] == [Started(), KernelChanged()]
    assert entries[0].told.at == AT
    assert entries[0].decided == effect_digests([DumpKernel()])
    assert recording.ended == "the agent was stopped"
    assert stage.said == [(LogLevel.INFO, f"recording to {stage.path}, at most {PLENTY} bytes")]


def test_nothing_is_written_before_the_recording_begins(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "file")
    stage.tell(Started())
    stage.recorder.end("never began")
    stage.recorder.close()
    assert list(tmp_path.iterdir()) == []
    assert stage.said == []


def test_replica_exception_is_recorded_with_its_event(tmp_path: Path) -> None:
    def fail() -> None:
        raise AssertionError("a bug")

    stage = Stage(tmp_path / "file")
    stage.begin()
    stage.tell(Started())
    stage.replica.look = fail
    with pytest.raises(AssertionError, match="a bug"):
        stage.tell(KernelChanged())
    stage.recorder.close()
    recording = stage.read()
    last = list(recording.entries())[-1]
    assert last.told.event == KernelChanged()
    assert last.decided == Failed("AssertionError('a bug')")
    assert recording.ended == "the replica failed: AssertionError('a bug')"


def test_event_is_queued_for_writing_before_it_is_handled(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "file")
    stage.begin()
    events: list[Event] = []

    def look() -> None:
        stage.recorder.close()
        events.extend(entry.told.event for entry in stage.read().entries())

    stage.replica.look = look
    stage.tell(Started())
    assert events == [Started()]


def test_recording_stops_at_the_size_limit_and_records_the_reason(tmp_path: Path) -> None:
    size_max = END_SIZE + 1_500
    stage = Stage(tmp_path / "file", size_max)
    stage.begin()
    for number in range(100):
        assert stage.tell(LinkDown(LinkId(number), "EOF")) == [DumpKernel()]
    assert_all_let_go()
    stage.recorder.close()
    assert len(stage.replica.told) == 100
    assert size_max - END_SIZE - 200 < stage.path.stat().st_size <= size_max
    recording = stage.read()
    events = [entry.told.event for entry in recording.entries()]
    assert events == stage.replica.told[: len(events)]
    assert len(events) > 3
    assert recording.ended == f"the limit of {size_max} bytes was reached"
    assert recording.torn_size == 0
    (warning,) = stage.warnings
    assert (
        warning == f"recording to {stage.path} has stopped: {recording.ended}; the part recorded so far can be replayed"
    )


def test_previous_recording_is_rotated(tmp_path: Path) -> None:
    for number in range(3):
        stage = Stage(tmp_path / "file")
        stage.begin()
        stage.recorder.end(f"life {number}")
        stage.recorder.close()
    found = {path.name: Recording(path.read_bytes()) for path in tmp_path.iterdir()}
    assert all(list(recording.entries()) == [] for recording in found.values())
    assert {name: recording.ended for name, recording in found.items()} == {"file": "life 2", "file.1": "life 1"}


def test_path_that_is_not_a_recording_is_never_rotated_or_overwritten(tmp_path: Path) -> None:
    kept = tmp_path / "precious"
    kept.write_bytes(b"something else")
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "link").symlink_to(kept)
    (tmp_path / "directory").mkdir()
    for name in ("precious", "fifo", "link", "directory", "none/file"):
        stage = Stage(tmp_path / name)
        stage.begin()
        assert stage.tell(Started()) == [DumpKernel()]
        stage.recorder.close()
        (warning,) = stage.warnings
        assert warning.startswith(f"cannot record to {tmp_path / name}: ")
        assert "None" not in warning
    assert kept.read_bytes() == b"something else"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["directory", "fifo", "link", "precious"]
    (tmp_path / "empty").touch()
    stage = Stage(tmp_path / "empty")
    stage.begin()
    stage.recorder.close()
    assert not stage.warnings


def test_journal_larger_than_the_size_limit_prevents_recording_with_a_warning(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "file", END_SIZE + 100)
    stage.begin()
    stage.tell(Started())
    stage.recorder.close()
    assert stage.warnings == [
        f"cannot record to {stage.path}: the journal's contents exceed the limit of {END_SIZE + 100} bytes"
    ]
    assert not stage.path.exists()


def test_full_disk_at_the_start_disables_recording_with_a_warning(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "file", create=lambda _: os.open("/dev/full", os.O_WRONLY))
    stage.begin()
    assert stage.tell(Started()) == [DumpKernel()]
    stage.recorder.close()
    assert stage.warnings == [f"cannot record to {stage.path}: No space left on device"]


def test_write_error_stops_the_recording_with_one_warning(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    stage = Stage(tmp_path / "file", create=lambda _: writing)
    stage.begin()
    os.close(reading)
    assert stage.tell(Started()) == [DumpKernel()]
    while not stage.warnings:
        assert stage.tell(KernelChanged()) == [DumpKernel()]
    stage.tell(KernelChanged())
    stage.recorder.close()
    assert stage.warnings == [
        f"recording to {stage.path} has stopped: Broken pipe; the part recorded so far can be replayed"
    ]
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(writing)


def test_write_error_on_the_final_record_is_logged(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    stage = Stage(tmp_path / "file", create=lambda _: writing)
    stage.begin()
    os.close(reading)
    stage.recorder.end("the agent was stopped")
    stage.recorder.close()
    (warning,) = stage.warnings
    assert "Broken pipe" in warning


def test_a_disk_that_hangs_does_not_block_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "QUEUE_SIZE_MAX", 10_000)
    monkeypatch.setattr(module, "CLOSE_WAIT_S", 0.0)
    reading, writing = os.pipe()
    stage = Stage(tmp_path / "file", create=lambda _: writing)
    stage.begin()
    text = "x" * 1_000
    while not stage.warnings:
        assert stage.tell(LinkDown(LinkId(1), text)) == [DumpKernel()]
    stage.recorder.close()
    (warning,) = stage.warnings
    assert "the disk is too slow or not responding" in warning
    with os.fdopen(reading, "rb") as stuck:
        # Drain the pipe so that the writer thread can exit.
        data = stuck.read()
    assert data.startswith(PREFIX)
    recording = Recording(data)
    assert all(isinstance(entry.decided, Decided | None) for entry in recording.entries())
    assert recording.ended is not None
    assert_all_let_go()
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(writing)
