"""Tests how the findings of `weave doctor` and `weave status` are printed."""

from __future__ import annotations

import pytest

from adapters.shared import problems
from core.health.diagnostic import ERROR, WARNING, Finding


@pytest.mark.parametrize(
    ("is_terminal", "expected"),
    [
        (True, "error    disk: full\nwarning  clock: late\n         → set it\n"),
        (False, "wrong  disk: full\nlook   clock: late\n       → set it\n"),
    ],
)
def test_levels_read_warning_and_error_only_at_a_terminal(
    monkeypatch: pytest.MonkeyPatch, is_terminal: bool, expected: str
) -> None:
    monkeypatch.setattr(problems, "is_terminal", lambda: is_terminal)
    findings = (Finding(ERROR, "disk", "full"), Finding(WARNING, "clock", "late", "set it"))
    assert "".join(map(problems.finding_text, findings)) == expected
