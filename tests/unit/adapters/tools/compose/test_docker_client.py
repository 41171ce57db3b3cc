"""Tests when `weave compose-up` reads the Docker client's settings itself, and that it imports no slow module."""

import subprocess
import sys
from pathlib import Path

import pytest

from adapters.tools.compose import docker_client
from tests.support.timeouts import SLOW_TIMEOUT_S


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for directory in ("cli-plugins", "system"):
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "docker-compose").touch()
    (tmp_path / "docker").write_bytes(b"\x7fELF")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    monkeypatch.setattr(docker_client, "SYSTEM_PLUGINS", (str(tmp_path / "system"),))


def test_the_users_plugin_precedes_the_systems(tmp_path: Path) -> None:
    for directory in ("cli-plugins", "system"):
        assert docker_client.compose_plugin() == str(tmp_path / directory / "docker-compose")
        (tmp_path / directory / "docker-compose").unlink()
    assert (docker_client.compose_plugin(), docker_client.has_default_context()) == (None, True)


@pytest.mark.parametrize(
    ("file", "text", "finds_plugin", "is_default"),
    [
        ("config.json", '{"auths": {}}', True, True),
        ("config.json", '{"currentContext": "rootless"}', True, False),
        ("config.json", '{"cliPluginsExtraDirs": ["/opt"]}', False, True),
        ("config.json", "{", False, False),
        ("config.json", "[]", False, False),
        ("docker", "#!/bin/sh\n", False, False),
    ],
)
def test_other_settings_are_left_to_the_client(
    tmp_path: Path, file: str, text: str, finds_plugin: bool, is_default: bool
) -> None:
    (tmp_path / file).write_text(text)
    assert (bool(docker_client.compose_plugin()), docker_client.has_default_context()) == (finds_plugin, is_default)


def test_a_context_of_the_shell_and_a_snap_are_left_to_the_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONTEXT", "rootless")
    assert not docker_client.has_default_context()
    (tmp_path / "docker").rename(tmp_path / "snap")
    (tmp_path / "docker").symlink_to("snap")
    assert docker_client.compose_plugin() is None


def test_the_command_imports_neither_the_agents_events_nor_the_whole_schema() -> None:
    program = "import sys, adapters.tools.compose.up; print(*sys.modules)"
    loaded = subprocess.check_output((sys.executable, "-c", program), text=True, timeout=SLOW_TIMEOUT_S).split()
    assert not {"asyncio", "core.events", "core.facts.types"} & set(loaded)
