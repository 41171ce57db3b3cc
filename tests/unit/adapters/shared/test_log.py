"""The log of the agent: the file is rotated, and repeated lines are counted."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

import pytest

from adapters.shared.log import LEVELS, LINES_MAX, REPEAT_S, SIZE_MAX, ChildLog, Log, selected_level
from core.log_level import LogLevel


class Clock:
    now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def out(tmp_path: Path) -> Iterator[TextIO]:
    """A file that is opened as the agent's log is."""
    with (tmp_path / "weave.log").open("a") as file:
        yield file


@pytest.fixture
def path(out: TextIO) -> Path:
    return Path(out.name)


def test_a_line_that_comes_again_and_again_is_written_once_and_then_counted(path: Path, out: TextIO) -> None:
    clock = Clock()
    log = Log(path, out, clock)
    for number in range(1_000):
        log.write(LogLevel.WARNING, "too many open files")
        log.write(LogLevel.INFO, f"link {number % 2}")
    assert len(path.read_text().splitlines()) == 3
    clock.now_s += REPEAT_S
    log.maintain()
    lines = path.read_text().splitlines()
    assert [line.split(" ", 3)[3] for line in lines[3:]] == [
        "too many open files (999 times more within 10 s)",
        "link 0 (499 times more within 10 s)",
        "link 1 (499 times more within 10 s)",
    ]
    log.write(LogLevel.WARNING, "too many open files")
    assert path.read_text().splitlines()[-1].endswith(" too many open files")


def test_what_is_compared_is_limited(path: Path, out: TextIO) -> None:
    log = Log(path, out, Clock())
    for number in range(LINES_MAX + 1):
        log.write(LogLevel.INFO, f"link {number}")
    log.write(LogLevel.INFO, "link 0")
    log.write(LogLevel.INFO, "link 5")
    assert len(path.read_text().splitlines()) == LINES_MAX + 2


def test_a_long_log_is_rotated_whichever_process_wrote_it(path: Path, out: TextIO) -> None:
    log = Log(path, out, Clock())
    aside = path.with_name("weave.log.1")
    with path.open("ab", buffering=0) as worker:
        worker.write(b"x" * SIZE_MAX)
        log.maintain()
        assert not aside.exists()
        worker.write(b"x" * SIZE_MAX * 2 + b"the last of it\n")
        log.maintain()
        assert aside.stat().st_size == SIZE_MAX
        assert aside.read_bytes().endswith(b"the last of it\n")
        worker.write(b"it goes on\n")
        log.write(LogLevel.INFO, "and so do we")
    assert path.read_text().startswith("it goes on\nINFO: ")


def test_a_log_that_others_take_is_left_alone(path: Path, out: TextIO, tmp_path: Path) -> None:
    log = Log(tmp_path / "other.log", out, Clock())
    (tmp_path / "other.log").touch()
    path.write_bytes(b"x" * SIZE_MAX * 2)
    log.maintain()
    assert path.stat().st_size == SIZE_MAX * 2


def test_a_log_that_takes_nothing_more_ends_nothing() -> None:
    with Path("/dev/full").open("w") as full:
        log = Log(Path("/dev/full"), full, Clock())
        log.write(LogLevel.INFO, "lost")
        log.maintain()
        with contextlib.suppress(OSError):
            full.close()


@pytest.mark.parametrize(("level", "tags"), [(level, tuple(LogLevel)[index:]) for index, level in enumerate(LEVELS)])
def test_only_lines_of_the_level_that_was_asked_for_are_written(
    capsys: pytest.CaptureFixture[str], level: str, tags: tuple[str, ...]
) -> None:
    log = ChildLog("proxy")
    log.set_level(level)
    for tag in tuple(LogLevel):
        log.note(tag, f"a line of {tag}")
    lines = capsys.readouterr().err.splitlines()
    assert [line.partition(":")[0] for line in lines] == list(tags)
    assert all(f"proxy: a line of {tag}" in line for tag, line in zip(tags, lines, strict=True))


def test_the_option_counts_more_than_the_environment() -> None:
    assert [selected_level(None, {}), selected_level(None, {"WEAVE_DEBUG": "1"})] == ["info", "debug"]
    assert selected_level("warning", {"WEAVE_DEBUG": "1"}) == "warning"


def test_a_name_with_line_breaks_stays_on_its_line(path: Path, out: TextIO) -> None:
    Log(path, out).write(LogLevel.INFO, "büro\r\nERRO: \x1b[2J\u2028")
    assert path.read_text().endswith(" büro\\r\\nERRO: \\x1b[2J\\u2028\n")
