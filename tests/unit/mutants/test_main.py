"""Tests the output and exit status of `make mutants`."""

import pytest

from tests.mutants import __main__ as command
from tests.mutants.mutant import Edit, Mutant
from tests.mutants.trial import attempt

pytestmark = pytest.mark.system
GUARD = "if delta.since > held:"
TEST = "tests/unit/crdt/test_store.py::test_delta_that_skips_sequence_numbers_is_reported_as_a_gap"


def with_guard(new: str, test: str = TEST) -> Mutant:
    return Mutant("gap", "A gap is ignored.", (Edit("crdt/store.py", GUARD, new),), "crdt", test=test)


@pytest.mark.parametrize(
    ("new", "status", "row", "counts"),
    [
        ("if False:", 0, "test     AssertionError", "1 by a test, 0 not caught"),
        (GUARD, 1, "NOT CAUGHT: it survives: A gap is ignored.", "0 by a test, 1 not caught"),
    ],
)
def test_table_summary_and_exit_status_show_whether_a_mutant_is_caught(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], new: str, status: int, row: str, counts: str
) -> None:
    monkeypatch.setattr(command, "mutants", lambda: (with_guard(new),))
    assert command.main([]) == status
    first, last = capsys.readouterr().out.splitlines()
    assert row in first
    assert last.endswith(counts)


@pytest.mark.parametrize(
    ("mutant", "reason"),
    [
        (with_guard("if no_such_name:"), "Undefined name"),
        (with_guard("if delta.no_such_field:"), "expects AssertionError, but the failure is AttributeError"),
        (with_guard("if False:", f"{TEST}_renamed"), "did not run"),
    ],
)
def test_outdated_mutant_does_not_count_as_caught(mutant: Mutant, reason: str) -> None:
    verdict = attempt(mutant)
    assert not verdict.is_caught
    assert reason in verdict.text


def test_unknown_mutant_name_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--only", "of-by-one"]) == 1
    assert "no mutant is called of-by-one; there are: " in capsys.readouterr().err
