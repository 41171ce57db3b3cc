"""Tests the output and the exit status of `weave doctor`."""

import pytest

from adapters.agent.__main__ import main
from adapters.agent.subcommands.doctor import summary
from core.health.diagnostic import ERROR, OK, WARNING, Finding


def test_doctor_replaces_control_characters_in_findings(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(
        "adapters.agent.wiring.host.diagnose_host",
        lambda _settings: [Finding(ERROR, "names", "\x1b[31mred\x07", "do so")],
    )
    assert main(["doctor"]) == 1
    assert capsys.readouterr().out == "wrong  names: ?[31mred?\n       → do so\n0 checks are ok\n"


def test_summary_lists_errors_first_truncates_warnings_and_counts_passed_checks() -> None:
    warnings = [Finding(WARNING, "peers", f"h{number}\nis away") for number in range(12)]
    findings = [
        Finding(OK, "kernel", "6.1"),
        *warnings,
        Finding(ERROR, "disk", "full", "make room"),
        Finding(OK, "MTU", "1"),
    ]
    lines = summary(findings).splitlines()
    assert lines[:3] == ["wrong  disk: full", "       → make room", "look   peers: h0 is away"]
    assert lines[12:] == ["look   peers: 2 more; use --json to list all", "2 checks are ok"]
