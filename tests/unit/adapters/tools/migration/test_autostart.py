"""Tests whether a migrated host would start the agent at boot."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.shared import systemd_unit
from adapters.tools.migration import autostart


def test_a_host_without_our_unit_would_not_start_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("WEAVE_RUNTIME_DIR", raising=False)
    monkeypatch.setattr(systemd_unit, "MANAGER", tmp_path / "systemd")
    assert "does not run systemd" in autostart.why_no_start_at_boot()
    directories = [tmp_path / "systemd", tmp_path / "vendor"]
    for directory in directories:
        directory.mkdir()
    monkeypatch.setattr(systemd_unit, "systemctl", lambda *_: SimpleNamespace(stdout=" ".join(map(str, directories))))
    monkeypatch.setattr(systemd_unit, "SEARCHED", str(autostart.own_command().parent))
    (directories[0] / "weave.service").write_text("ExecStart=/usr/bin/docker attach weave\n")
    assert f"weave.service {autostart.INSTALLED_UNIT}" in autostart.why_no_start_at_boot()
    shutil.copy(systemd_unit.SHIPPED[0], directories[1])
    assert autostart.why_no_start_at_boot() == ""


@pytest.mark.parametrize("owner", ["weaveworks", "rajchaudhuri"])
def test_script_of_either_project_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: str) -> None:
    for name in ("old", "ours"):
        (tmp_path / name).mkdir()
    (tmp_path / "old/weave").write_text(f'#!/bin/sh\nSCRIPT_VERSION="2.9.0"\nDOCKERHUB_USER={owner}\n')
    shutil.copy(Path(__file__).parents[5] / "packaging/weave.sh", tmp_path / "ours/weave")
    monkeypatch.setenv("PATH", str(tmp_path / "ours"))
    monkeypatch.setattr(systemd_unit, "SEARCHED", str(tmp_path / "old"))
    assert autostart.old_scripts() == [tmp_path / "old/weave"]
