"""Tests that a simulation campaign's results file survives a killed process, and is never overwritten."""

from dataclasses import replace
from pathlib import Path

import pytest

from sim.explore.results import Ledger, LedgerError, line_of
from tests.unit.sim.explore.results import GOOD, bad, good


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "campaign.jsonl"
    ledger = Ledger(path, profile="all", is_resumed=False)
    for result in (good(1), bad(2)):
        ledger.add(result)
    ledger.close()
    return path


def resumed(path: Path) -> Ledger:
    ledger = Ledger(path, profile="all", is_resumed=True)
    ledger.close()
    return ledger


def test_resuming_loads_the_saved_results(path: Path) -> None:
    assert resumed(path).done == {1: good(1), 2: bad(2)}


def test_existing_results_file_is_rejected_without_resume(path: Path) -> None:
    with pytest.raises(LedgerError, match=r"already exists: continue it with --resume"):
        Ledger(path, profile="all", is_resumed=False)
    assert resumed(path).done


def test_resuming_a_missing_file_starts_with_no_results(tmp_path: Path) -> None:
    assert resumed(tmp_path / "new.jsonl").done == {}


@pytest.mark.parametrize("size", [1, 40, len(line_of(GOOD))])
def test_incomplete_last_line_is_truncated_on_resume(path: Path, size: int) -> None:
    whole = path.read_bytes()
    path.write_bytes(whole + line_of(good(3)).encode()[:size])
    ledger = Ledger(path, profile="all", is_resumed=True)
    assert list(ledger.done) == [1, 2]
    ledger.add(good(3))
    ledger.close()
    assert path.read_bytes() == whole + line_of(good(3)).encode() + b"\n"


def test_incomplete_first_line_is_truncated_on_resume(path: Path) -> None:
    path.write_bytes(b'{"seed":')
    assert resumed(path).done == {}
    assert path.read_bytes() == b""


@pytest.mark.parametrize("line", [b"", b"{}", b"\xff", b"nothing"])
def test_corrupt_line_is_reported_with_its_line_number(path: Path, line: bytes) -> None:
    path.write_bytes(path.read_bytes() + line + b"\n" + line_of(good(3)).encode() + b"\n")
    with pytest.raises(LedgerError, match=r"campaign.jsonl, line 3: .*start a new file"):
        resumed(path)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"profile": "takeover"}, "line 1: field 'profile': was 'takeover', is now 'all': .* start a new file"),
        ({"code": "0123456789ab"}, "line 1: field 'code': was '0123456789ab', is now '"),
    ],
)
def test_results_of_another_profile_or_code_version_cannot_be_resumed(
    path: Path, changes: dict[str, str], message: str
) -> None:
    path.write_text(line_of(replace(GOOD, **changes)) + "\n")  # type: ignore[arg-type]  # both are strings
    with pytest.raises(LedgerError, match=message):
        resumed(path)


def test_results_file_in_a_missing_directory_is_reported(tmp_path: Path) -> None:
    with pytest.raises(LedgerError, match=r"cannot write .*c.jsonl: No such file or directory"):
        Ledger(tmp_path / "nowhere" / "c.jsonl", profile="all", is_resumed=True)
