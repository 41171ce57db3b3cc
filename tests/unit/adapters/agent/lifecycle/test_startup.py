"""Tests which options and key the agent starts with. `tests/docker/test_saved_config.py` uses a real systemd."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.lifecycle import startup
from adapters.agent.lifecycle.configuration import Configuration
from adapters.shared import etc_default_weave, saved_config, systemd_unit
from adapters.shared.agent_process import LaunchError
from adapters.shared.command_line import Failure
from adapters.shared.join_token import encode
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.last_launch import describe, settings_of
from adapters.shared.password import FD_OPTION, stretched, to_pipe
from adapters.shared.saved_config import Encryption, Launch, SavedConfig

KEY = b"k" * 32
TOKEN = encode("secret", "host1")


@pytest.fixture(autouse=True)
def env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The environment of the unit's agent, with all its files in a temporary directory."""
    monkeypatch.setattr(saved_config, "UNIT_DIRECTORY", tmp_path / "etc")
    monkeypatch.setattr(saved_config, "VOLATILE_UNIT_DIRECTORY", tmp_path / "run")
    monkeypatch.setattr(etc_default_weave, "FILE", tmp_path / "default")
    monkeypatch.setattr(systemd_unit, "RUNTIME", tmp_path / "run")
    monkeypatch.setattr(systemd_unit, "is_inside", lambda: True)
    monkeypatch.setattr(startup, "protect_process", lambda: None)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.chdir(tmp_path)
    return {
        "NOTIFY_SOCKET": "/run/systemd/notify",
        "WEAVE_DATA_DIR": str(tmp_path),
        "WEAVE_RUNTIME_DIR": str(tmp_path / "run"),
        "DOCKER_HOST": f"unix://{tmp_path}/docker.sock",
    }


def launch_of(args: list[str], env: dict[str, str]) -> Launch:
    return describe(settings_of(args, env), args, env)


def test_the_unit_gets_options_and_variables_but_no_password(env: dict[str, str], tmp_path: Path) -> None:
    variables = {"WEAVE_MTU": "1400", "ORIG_DOCKER_HOST": "tcp://198.18.0.1:2375"}
    secrets = {"WEAVE_PASSWORD": "a", "WEAVE_OLD_PASSWORD": "b", "WEAVE_JOIN": TOKEN, "SHELL": "sh"}
    launch = launch_of(["--resume=true", "--nickname", "a b"], {**env, **variables, **secrets})
    assert launch.variables.keys() == {*variables, "WEAVE_DATA_DIR", "WEAVE_RUNTIME_DIR", "DOCKER_HOST"}
    saved_config.write_unit_launch(launch, KEY)
    modes = {file.name: file.stat().st_mode & 0o777 for file in (tmp_path / "etc").iterdir()}
    assert modes == {"launch": 0o600, "launch.key": 0o600}
    env["WEAVE_MTU"] = "1300"
    start = startup.resolve(["--port", "7000", "host1"], {}, env, is_awaited=False)
    assert start.args == ["--port", "7000", "host1", "--nickname", "a b"]
    assert (start.key, start.settings.config.resume, start.settings.config.mtu) == (KEY, True, 1400)

    (tmp_path / "etc/launch.key").unlink()
    with pytest.raises(Failure, match="launch again with the password"):
        startup.resolve([], {}, env, is_awaited=False)
    del env["NOTIFY_SOCKET"]
    assert startup.resolve([], {}, env, is_awaited=False).args == [], (
        "the agent was launched by another unit of this name"
    )


def test_only_the_first_agent_after_a_launch_reports_readiness_and_does_not_resume(env: dict[str, str]) -> None:
    saved_config.write_unit_launch(launch_of(["host1"], env), None)
    systemd_unit.RUNTIME.mkdir()
    os.mkfifo(systemd_unit.RUNTIME / systemd_unit.ANSWER)
    with open(os.open(systemd_unit.RUNTIME / systemd_unit.ANSWER, os.O_RDONLY | os.O_NONBLOCK), "rb") as reading:
        first, second = (startup.open_ready_fd({}, env) for _ in range(2))
        assert first is not None
        os.write(first, b"ok\n")
        os.close(first)
        assert reading.read() == b"ok\n"
    assert second is None
    assert not startup.resolve([], {}, env, is_awaited=True).settings.config.resume
    assert startup.resolve([], {}, env, is_awaited=False).settings.config.resume


@pytest.mark.parametrize("text", ["", "{", "[]", '{"words": []}'])
def test_an_agent_does_not_start_with_a_damaged_launch_file(env: dict[str, str], tmp_path: Path, text: str) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/launch").write_text(text)
    with pytest.raises(LaunchError, match="launch again"):
        startup.resolve([], {}, env, is_awaited=False)


@pytest.mark.parametrize(("has_new_peers", "uses_journal"), [(True, False), (False, True)])
def test_a_resumed_agent_dials_the_peers_of_the_launch_until_the_journal_has_them(
    env: dict[str, str], tmp_path: Path, *, has_new_peers: bool, uses_journal: bool
) -> None:
    del env["NOTIFY_SOCKET"]
    launch = launch_of(["host1", "--nickname", "me", "host2"], env)
    saved_config.update(tmp_path, lambda _: SavedConfig(launch, has_new_peers=has_new_peers))
    config = startup.resolve(["--resume"], {}, env, is_awaited=True).settings.config
    assert (config.targets, config.resume) == (("host1", "host2"), uses_journal)


def test_saved_key_is_used_unless_in_a_pod_or_a_password_is_supplied(env: dict[str, str], tmp_path: Path) -> None:
    del env["NOTIFY_SOCKET"]
    saved_config.update(tmp_path, lambda _: SavedConfig(encryption=Encryption.REQUIRED).with_key(KEY))
    assert startup.resolve([], {}, env, is_awaited=False).key == KEY
    pod = startup.resolve(["--node=one"], {}, env, is_awaited=False)
    assert (pod.key, pod.saved) == (None, None)
    supplied = startup.resolve([], {FD_OPTION: str(to_pipe("other"))}, env, is_awaited=False)
    assert (supplied.key, supplied.saves_key) == (stretched("other"), False)


def test_skipped_password_line_is_fatal_unless_the_host_already_runs_unencrypted(
    env: dict[str, str], tmp_path: Path
) -> None:
    etc_default_weave.FILE.write_text("export WEAVE_PASSWORD=secret\n")
    with pytest.raises(Failure, match="the word 'export'"):
        startup.resolve([], {}, env, is_awaited=False)
    (tmp_path / JOURNAL_FILE).touch()
    assert len(startup.resolve([], {}, env, is_awaited=False).alarms) == 1
    saved_config.update(tmp_path, lambda saved: replace(saved, encryption=Encryption.EXPECTED))
    with pytest.raises(Failure, match="the word 'export'"):
        startup.resolve([], {}, env, is_awaited=False)


def test_the_status_shows_options_but_no_secret(env: dict[str, str]) -> None:
    args = ["--nickname", TOKEN, "--password=hunter2", "--mtu", "1300", "host1", f"“{TOKEN}”", "#", "comment"]
    start = startup.resolve(args, {}, env, is_awaited=False)
    assert start.settings.config.targets == ("host1",)
    entry = Configuration(start, lambda: True, lambda *_: None).entry()
    assert dict(entry.lines)["Options"] == "--nickname '<redacted>' --mtu 1300"
    assert "hunter2" not in repr(entry)


@pytest.mark.parametrize(("unit_args", "launch_args"), [([], ["--proxy=true"]), (["--proxy=true"], [])])
def test_an_option_that_was_also_detected_is_listed_once(
    env: dict[str, str], unit_args: list[str], launch_args: list[str]
) -> None:
    saved_config.write_unit_launch(launch_of(launch_args, env)._replace(found=["--proxy=true", "--plugin=true"]), None)
    assert startup.resolve(unit_args, {}, env, is_awaited=False).args == ["--plugin=true", "--proxy=true"]
