"""Tests what the commands of the network do on behalf of Compose."""

import os
import stat
from pathlib import Path

import pytest

from adapters.command import lifecycle, tool_hooks
from adapters.command.cli import main
from adapters.command.launch import running_agent
from adapters.tools.compose import files, host_directory


@pytest.fixture
def compose_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The host's directory of placed projects, which does not exist yet."""
    directory = tmp_path / "compose"
    for module in (files, host_directory):
        monkeypatch.setattr(module, "HOST_DIRECTORY", directory)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    return directory


def test_a_host_with_the_plugin_gets_a_directory_that_its_group_can_write(
    compose_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "chown", lambda *_: None)
    tool_hooks.prepare_for_plugin("tcp://127.0.0.1:2375")
    assert compose_directory.stat().st_mode & stat.S_IWGRP


def test_a_reset_leaves_a_script_for_a_placed_project(
    compose_directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("WEAVE_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    monkeypatch.setattr(running_agent, "is_weave_net_running", lambda _port: False)
    monkeypatch.setattr(lifecycle, "exec_program", lambda _module, _args: 0)
    compose_directory.mkdir()
    (compose_directory / "shop.yaml").touch()
    assert main(["reset"]) == 0
    assert (compose_directory / "shop.sh").exists()
