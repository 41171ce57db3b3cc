"""Tests the checks of `weave agent` before it starts."""

import os
from pathlib import Path

import pytest

from adapters.agent.__main__ import main
from adapters.agent.lifecycle import startup
from adapters.agent.lifecycle.startup import Start
from adapters.shared.agent_process import EXIT_RUNNING, has_died, running_pid, write_pid
from adapters.shared.options.settings import Settings
from tests.unit.adapters.agent.host_settings import host_settings


def test_agent_validates_options_before_checking_for_root(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert main(["agent", "--ready-fd", "1", "--no-such-option"]) == 1
    assert "no-such-option" in capsys.readouterr().err
    assert main(["agent"]) == 1
    assert capsys.readouterr() == ("", "weave must be run as 'root' when run locally\n")


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """The settings with which `weave agent` starts, whatever its arguments."""
    start = Start(host_settings(tmp_path))
    monkeypatch.setattr(startup, "resolve", lambda *_, **__: start)
    monkeypatch.setattr("adapters.agent.subcommands.agent.protect_files", lambda: None)
    return start.settings


def test_second_agent_exits_with_its_own_status_and_leaves_the_pid_file(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("adapters.agent.main.run", lambda *_: pytest.fail("a second agent has started"))
    write_pid(settings.runtime)
    assert (main(["agent"]), running_pid(settings.runtime)) == (EXIT_RUNNING, os.getpid())


def test_pid_file_exists_while_the_agent_runs_and_records_a_crash(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash(*_: object) -> int:
        raise RuntimeError(f"running as {running_pid(settings.runtime)}")

    monkeypatch.setattr("adapters.agent.main.run", crash)
    with pytest.raises(RuntimeError, match=f"running as {os.getpid()}"):
        main(["agent"])
    assert running_pid(settings.runtime) is None
    assert has_died(settings.runtime)


@pytest.mark.parametrize("status", [0, 1])
def test_agent_that_stops_or_refuses_to_start_has_not_died(
    settings: Settings, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("adapters.agent.main.run", lambda *_: status)
    assert (main(["agent"]), has_died(settings.runtime)) == (status, False)
