"""Tests how the findings of `weave doctor` and `weave status` are printed."""

import json
from pathlib import Path

import pytest

from adapters.shared import problems
from core.health.diagnostic import ERROR, PEER_NAME, WARNING, Finding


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


@pytest.mark.parametrize("has_key", [False, True])
def test_the_advice_for_a_clone_deletes_its_host_key(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, has_key: bool
) -> None:
    monkeypatch.setenv("WEAVE_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    reported = json.dumps([{"verdict": ERROR, "what": PEER_NAME, "result": "taken"}])
    monkeypatch.setattr(problems, "query", lambda *_, **__: reported)
    if has_key:
        (tmp_path / "host-key").write_bytes(bytes(32))
    (problem,) = problems.fetch_problems(tmp_path / "control")
    assert "weave set --name 7a:" in problem.advice
    assert (f"rm -f {tmp_path}/host-key && " in problem.advice) == has_key
