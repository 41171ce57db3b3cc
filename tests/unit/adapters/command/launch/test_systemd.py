"""Tests what a launch through the systemd unit leaves behind, with a fake `systemctl`."""

import os
import subprocess
from pathlib import Path

import pytest

from adapters.command.launch import systemd
from adapters.shared import saved_config, systemd_unit
from adapters.shared.agent_process import LaunchError
from adapters.shared.saved_config import Launch

OLD, NEW = (Launch([f"--mtu={mtu}"], [], {}, "/", has_key=False, resume=False) for mtu in (1300, 1400))


class FakeSystemd:
    """A unit whose agent reports on the named pipe as soon as it is started."""

    def __init__(self) -> None:
        self.report = "ok\n"
        self.failing_verb = ""
        self.is_active = self.is_enabled = False
        self.started_with: Launch | None = None
        self.saved_at_start: Launch | None = None
        self.knows_trials = True

    def systemctl(self, verb: str, *_: str) -> subprocess.CompletedProcess[str]:
        if verb == self.failing_verb:
            return subprocess.CompletedProcess((), 1, "", "Read-only file system")
        if verb in ("start", "restart"):
            self.is_active, self.saved_at_start = True, saved_config.unit_launch()
            self.started_with = (saved_config.take_unit_trial() if self.knows_trials else None) or self.saved_at_start
            (systemd_unit.RUNTIME / systemd_unit.ANSWER).write_text(self.report)
        self.is_active &= verb != "stop"
        self.is_enabled |= verb == "enable"
        shown = f"LoadState=loaded\nExecStart=argv[]=weave agent\nActiveState=active\nMainPID={os.getpid()}\n"
        return subprocess.CompletedProcess((), 0, shown, "")


@pytest.fixture
def unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeSystemd:
    fake = FakeSystemd()
    monkeypatch.setattr(systemd_unit, "systemctl", fake.systemctl)
    monkeypatch.setattr(systemd_unit, "RUNTIME", tmp_path)
    monkeypatch.setattr(saved_config, "VOLATILE_UNIT_DIRECTORY", tmp_path)
    monkeypatch.setattr(saved_config, "UNIT_DIRECTORY", tmp_path / "etc")
    saved_config.write_unit_launch(OLD, None)
    return fake


def test_unit_is_enabled_once_its_agent_is_ready(unit: FakeSystemd) -> None:
    assert systemd.launch(NEW, None) == os.getpid()
    assert (unit.is_enabled, unit.started_with, saved_config.unit_launch()) == (True, NEW, NEW)


def test_failed_launch_stops_the_unit_and_restores_its_options(unit: FakeSystemd) -> None:
    unit.report = "port 6783 is in use\n"
    with pytest.raises(LaunchError, match="port 6783 is in use"):
        systemd.launch(NEW, bytes(32))
    assert (unit.is_active, unit.is_enabled, saved_config.unit_launch()) == (False, False, OLD)
    assert not saved_config.unit_key_file().exists()


def test_agent_keeps_running_if_the_unit_cannot_be_enabled(
    unit: FakeSystemd, capsys: pytest.CaptureFixture[str]
) -> None:
    unit.failing_verb = "enable"
    systemd.launch(NEW, None)
    assert unit.is_active
    assert "will not start at boot: Read-only file system" in capsys.readouterr().err


def test_relaunch_saves_the_options_only_after_the_start(unit: FakeSystemd) -> None:
    systemd.relaunch(NEW, None)
    assert (unit.started_with, unit.saved_at_start, saved_config.unit_launch()) == (NEW, OLD, NEW)


def test_relaunch_fails_if_the_agent_ignores_the_new_options(unit: FakeSystemd) -> None:
    unit.knows_trials = False
    with pytest.raises(LaunchError, match="older version"):
        systemd.relaunch(NEW, None)
    assert saved_config.unit_launch() == OLD


def test_launch_ignores_the_options_of_a_killed_relaunch(unit: FakeSystemd) -> None:
    saved_config.write_unit_trial(OLD)
    systemd.launch(NEW, None)
    assert unit.started_with == NEW
