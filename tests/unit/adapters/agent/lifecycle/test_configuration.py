"""Tests what an agent saves at its start, and its warning about a lost password."""

import asyncio
import os
import socket
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.lifecycle import configuration
from adapters.agent.lifecycle.configuration import PLUGIN_OFF, Configuration
from adapters.agent.lifecycle.startup import Start
from adapters.shared import saved_config
from adapters.shared.options.settings import parse
from adapters.shared.saved_config import Encryption, Launch
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running

KEY = b"k" * 32


def start(directory: Path, *, is_in_sync: Callable[[], bool] = lambda: True, **fields: Any) -> Configuration:
    return Configuration(
        Start(host_settings(directory), saved=saved_config.load(directory), **fields), is_in_sync, print
    )


@pytest.fixture(autouse=True)
def own_runtime_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the agent from recording its data directory in this host's `/var/lib/weave`."""
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))


@pytest.mark.parametrize("saves_key", [False, True])
def test_encryption_is_recorded_but_a_supplied_key_is_not(tmp_path: Path, saves_key: bool) -> None:
    asyncio.run(start(tmp_path, key=KEY, saves_key=saves_key).run())
    saved = saved_config.load(tmp_path)
    assert (saved.encryption, saved.key) == (Encryption.EXPECTED, KEY if saves_key else None)


@pytest.mark.parametrize("saves_key", [False, True])
def test_options_of_weave_set_are_passed_to_the_unit_without_a_supplied_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, saves_key: bool
) -> None:
    for name in ("UNIT_DIRECTORY", "VOLATILE_UNIT_DIRECTORY"):
        monkeypatch.setattr(saved_config, name, tmp_path / name)
    trial = Launch(["--mtu=1300"], [], {}, "/", has_key=True, resume=False)
    asyncio.run(start(tmp_path, key=KEY, saves_key=saves_key, trial=trial).run())
    assert "--mtu=1300" in (saved_config.UNIT_DIRECTORY / saved_config.UNIT_LAUNCH).read_text()
    assert (saved_config.UNIT_DIRECTORY / saved_config.UNIT_KEY).exists() == saves_key


@pytest.mark.parametrize("is_in_sync", [False, True])
def test_peers_of_the_launch_count_as_new_until_the_journal_has_them(tmp_path: Path, is_in_sync: bool) -> None:
    async def test() -> None:
        state = SimpleNamespace(is_in_sync=False)
        part = start(tmp_path, is_in_sync=lambda: state.is_in_sync)
        async with running(part):
            assert saved_config.load(tmp_path).has_new_peers
        state.is_in_sync = is_in_sync
        await part.close()

    run(test)
    assert saved_config.load(tmp_path).has_new_peers != is_in_sync


@pytest.mark.parametrize(("options", "expected"), [((), [PLUGIN_OFF]), (("--plugin=false",), [])])
def test_docker_that_starts_after_the_launch_is_reported_unless_the_plugin_was_disabled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...], expected: list[object]
) -> None:
    address = f"unix://{tmp_path}/docker.sock"
    monkeypatch.setattr(configuration, "DOCKER_ADDRESS", address)
    args = (f"--data-dir={tmp_path}", f"--docker-api={address}", *options)
    part = Configuration(Start(parse(args, os.environ), args), lambda: True, print)
    assert not list(part.problems())
    with socket.socket(socket.AF_UNIX) as docker:
        docker.bind(address.removeprefix("unix://"))
        assert list(part.problems()) == expected
