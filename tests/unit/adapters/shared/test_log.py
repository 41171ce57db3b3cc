"""The log of the agent: the file is rotated, and repeated lines are counted."""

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
    """A file opened in append mode, like the agent's log."""
    with (tmp_path / "weave.log").open("a") as file:
        yield file


@pytest.fixture
def path(out: TextIO) -> Path:
    return Path(out.name)


def test_repeated_line_is_logged_once_and_then_summarised_with_a_count(path: Path, out: TextIO) -> None:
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


def test_duplicate_suppression_tracks_a_bounded_number_of_lines(path: Path, out: TextIO) -> None:
    log = Log(path, out, Clock())
    for number in range(LINES_MAX + 1):
        log.write(LogLevel.INFO, f"link {number}")
    log.write(LogLevel.INFO, "link 0")
    log.write(LogLevel.INFO, "link 5")
    assert len(path.read_text().splitlines()) == LINES_MAX + 2


def test_oversized_log_is_rotated_whichever_process_wrote_it(path: Path, out: TextIO) -> None:
    log = Log(path, out, Clock())
    rotated = path.with_name("weave.log.1")
    with path.open("ab", buffering=0) as worker:
        worker.write(b"x" * SIZE_MAX)
        log.maintain()
        assert not rotated.exists()
        worker.write(b"x" * SIZE_MAX * 2 + b"the last of it\n")
        log.maintain()
        assert rotated.stat().st_size == SIZE_MAX
        assert rotated.read_bytes().endswith(b"the last of it\n")
        worker.write(b"it goes on\n")
        log.write(LogLevel.INFO, "and so do we")
    assert path.read_text().startswith("it goes on\nINFO: ")


def test_log_is_not_rotated_if_output_is_redirected_elsewhere(path: Path, out: TextIO, tmp_path: Path) -> None:
    log = Log(tmp_path / "other.log", out, Clock())
    (tmp_path / "other.log").touch()
    path.write_bytes(b"x" * SIZE_MAX * 2)
    log.maintain()
    assert path.stat().st_size == SIZE_MAX * 2


def test_logging_to_a_full_disk_raises_no_error() -> None:
    with Path("/dev/full").open("w") as full:
        log = Log(Path("/dev/full"), full, Clock())
        log.write(LogLevel.INFO, "lost")
        log.maintain()
        with contextlib.suppress(OSError):
            full.close()


@pytest.mark.parametrize(("level", "tags"), [(level, tuple(LogLevel)[index:]) for index, level in enumerate(LEVELS)])
def test_lines_below_the_configured_log_level_are_dropped(
    capsys: pytest.CaptureFixture[str], level: str, tags: tuple[str, ...]
) -> None:
    log = ChildLog("proxy")
    log.set_level(level)
    for tag in tuple(LogLevel):
        log.write(tag, f"a line of {tag}")
    lines = capsys.readouterr().err.splitlines()
    assert [line.partition(":")[0] for line in lines] == list(tags)
    assert all(f"proxy: a line of {tag}" in line for tag, line in zip(tags, lines, strict=True))


def test_log_level_option_overrides_weave_debug() -> None:
    assert [selected_level(None, {}), selected_level(None, {"WEAVE_DEBUG": "1"})] == ["info", "debug"]
    assert selected_level("warning", {"WEAVE_DEBUG": "1"}) == "warning"


def test_newlines_and_control_characters_are_escaped_in_log_lines(path: Path, out: TextIO) -> None:
    Log(path, out).write(LogLevel.INFO, "büro\r\nERRO: \x1b[2J\u2028")
    assert path.read_text().endswith(" büro\\r\\nERRO: \\x1b[2J\\u2028\n")
