"""Tests the commands that prepare a host."""

from __future__ import annotations

import pytest

from adapters.agent.__main__ import main


def test_setup_fails_and_lists_missing_host_requirements(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("adapters.agent.wiring.host.lacking", lambda: ("no vxlan", "no nftables"))
    assert main(["setup"]) == 1
    assert capsys.readouterr() == ("", "no vxlan\nno nftables\n")
