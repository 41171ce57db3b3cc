"""What this version saves starts an agent of the previous release too, and loses nothing for this version."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from adapters.shared import agent_process, saved_config
from adapters.shared.options import newer_options
from adapters.shared.options.settings import help_text, value_options
from adapters.shared.saved_config import Launch, SavedConfig
from tests.support.releases import PREVIOUS, released_weave

ARGS = ["--ephemeral", "--mtu", "1300", "host1"]


def test_every_option_that_the_previous_release_lacks_is_listed(tmp_path: Path) -> None:
    old = subprocess.check_output((released_weave(PREVIOUS, tmp_path), "launch", "--help", "--all"), text=True)
    current, released = (set(re.findall(r"--([a-z][a-z-]*)", text)) for text in (help_text(), old))
    assert "mtu" in released
    assert {
        name: f"--{name}" in value_options() for name in current - released
    }.items() <= newer_options.TAKES_VALUE.items()


def test_newer_options_are_saved_outside_the_arguments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_config, "UNIT_DIRECTORY", tmp_path)
    monkeypatch.setattr(saved_config, "VOLATILE_UNIT_DIRECTORY", tmp_path / "run")
    launch = Launch(ARGS, [], {"WEAVE_PORT": "7000"}, "/", has_key=False, resume=False)
    saved_config.write_unit_launch(launch, None)
    saved_config.update(tmp_path, lambda _: SavedConfig(launch))
    assert json.loads((tmp_path / "launch").read_text())["words"] == ARGS[1:]
    assert json.loads((tmp_path / "config.json").read_text())["launch"]["words"] == ARGS[1:]
    assert saved_config.unit_launch() == saved_config.load(tmp_path).launch == launch

    from_later_version = (tmp_path / "launch").read_text().replace("--ephemeral", "--ephemeral --unheard-of=1")
    (tmp_path / "launch").write_text(from_later_version)
    assert saved_config.unit_launch().words == ARGS
    saved_config.write_unit_launch(saved_config.unit_launch(), None)
    assert (tmp_path / "launch").read_text() == from_later_version


def test_upgrade_restores_the_saved_options_that_the_running_version_does_not_know() -> None:
    later = {newer_options.VARIABLE: "--unheard-of=1"}
    saved = Launch(["--network-range=10.64.0.0/12", *ARGS], [], later, "/", has_key=False, resume=False)
    running = saved._replace(words=ARGS, variables={newer_options.VARIABLE: "--network-range=10.64.0.0/12"})
    assert running.with_newer_options(saved) == saved


def test_options_of_the_last_run_are_those_of_whichever_version_ran_last(tmp_path: Path) -> None:
    agent_process.write_options(tmp_path, ARGS)
    assert (tmp_path / agent_process.OPTIONS).read_text().split("\0") == ARGS[1:]
    assert agent_process.last_options(tmp_path) == ARGS
    (tmp_path / agent_process.OPTIONS).write_text("host2")
    assert agent_process.last_options(tmp_path) == ["host2"]
