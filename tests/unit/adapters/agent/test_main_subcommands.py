"""Tests the `weave` subcommands that are delegated to the agent's executable, and the agent's startup checks."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from adapters.agent.__main__ import main
from core.health.diagnostic import ERROR, Finding


@pytest.fixture(autouse=True)
def no_agent_or_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")


def test_doctor_replaces_control_characters_in_findings(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(
        "adapters.agent.wiring.host.diagnose_host",
        lambda _settings: [Finding(ERROR, "names", "\x1b[31mred\x07", "do so")],
    )
    assert main(["doctor"]) == 1
    assert capsys.readouterr().out == "wrong  names: ?[31mred?\n       → do so\n0 checks are ok\n"


def test_agent_validates_options_before_checking_for_root(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert main(["agent", "--ready-fd", "1", "--no-such-option"]) == 1
    assert "no-such-option" in capsys.readouterr().err
    assert main(["agent"]) == 1
    assert capsys.readouterr() == ("", "weave must be run as 'root' when run locally\n")


def test_setup_fails_and_lists_missing_host_requirements(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("adapters.agent.wiring.host.lacking", lambda: ("no vxlan", "no nftables"))
    assert main(["setup"]) == 1
    assert capsys.readouterr() == ("", "no vxlan\nno nftables\n")
