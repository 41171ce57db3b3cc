"""Tests the checks of `weave agent` before it starts."""

from __future__ import annotations

import os

import pytest

from adapters.agent.__main__ import main


def test_agent_validates_options_before_checking_for_root(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert main(["agent", "--ready-fd", "1", "--no-such-option"]) == 1
    assert "no-such-option" in capsys.readouterr().err
    assert main(["agent"]) == 1
    assert capsys.readouterr() == ("", "weave must be run as 'root' when run locally\n")
