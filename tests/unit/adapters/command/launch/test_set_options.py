"""Tests `weave set` without a real agent. `tests/kernel/agents/test_set_options.py` has running agents."""

import json
from pathlib import Path

import pytest

from adapters.command.launch import daemon, systemd
from adapters.command.launch.set_options import _start_or_restore, set_options
from adapters.shared import saved_config
from adapters.shared.command_line import Failure
from adapters.shared.launch.inputs import Stored
from adapters.shared.options.settings import launch_arguments
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from tests.unit.adapters.command.fake_servers import FakeHost

KEY = bytes(range(32))
OPTIONS = ["--name=::1", "--docker-api=", "--mtu=1300", "host2"]


@pytest.fixture
def host(fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeHost:
    # The command enters the directory of the launch.
    monkeypatch.chdir(tmp_path)
    launch = Launch(OPTIONS, [], {}, str(tmp_path), has_key=True, resume=False)
    saved_config.update(fake_host.data, lambda _: SavedConfig(launch, Encryption.EXPECTED, True, KEY))
    return fake_host


def test_change_is_saved_with_the_other_options_the_peers_and_the_key(
    host: FakeHost, capsys: pytest.CaptureFixture[str]
) -> None:
    assert set_options(host.runtime, ["--mtu=1400"], "") == 0
    saved = saved_config.load(host.data)
    assert saved.launch is not None
    assert (sorted(saved.launch.words), saved.key) == (["--docker-api=", "--mtu=1400", "--name=::1", "host2"], KEY)
    assert "weave launch --resume" in capsys.readouterr().out


def test_other_spelling_of_the_same_option_changes_nothing(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    before = saved_config.load(host.data)
    assert set_options(host.runtime, ["--mtu", "1300"], "") == 0
    assert capsys.readouterr().out.startswith("nothing to change")
    assert saved_config.load(host.data) == before


def test_invalid_value_is_not_saved(host: FakeHost) -> None:
    before = saved_config.load(host.data)
    with pytest.raises(Failure, match="mtu"):
        set_options(host.runtime, ["--mtu=5"], "")
    assert saved_config.load(host.data) == before


def test_hole_punching_is_saved_only_with_a_password(host: FakeHost) -> None:
    with_key = saved_config.load(host.data)
    saved_config.update(host.data, lambda _: SavedConfig(with_key.launch._replace(has_key=False)))
    with pytest.raises(Failure, match="--hole-punching needs a password"):
        set_options(host.runtime, ["--hole-punching"], "")
    saved_config.update(host.data, lambda _: with_key)
    assert set_options(host.runtime, ["--hole-punching"], "") == 0
    assert "--hole-punching" in saved_config.load(host.data).launch.words


def test_missing_or_damaged_configuration_is_refused(host: FakeHost) -> None:
    file = host.data / saved_config.CONFIG
    file.write_text("{")
    with pytest.raises(Failure, match=r"cannot be read.*with all options"):
        set_options(host.runtime, ["--mtu=1400"], "")
    file.unlink()
    with pytest.raises(Failure, match="has no saved options"):
        set_options(host.runtime, ["--mtu=1400"], "")


def test_network_range_is_saved_where_an_earlier_version_ignores_it(host: FakeHost) -> None:
    assert set_options(host.runtime, ["--network-range", "172.30.0.0/16"], "") == 0
    launch = saved_config.load(host.data).launch
    assert launch is not None
    assert launch_arguments(launch.words).value("--network-range") == "172.30.0.0/16"
    assert "--network-range" not in str(json.loads((host.data / saved_config.CONFIG).read_text())["launch"]["words"])


def test_previous_options_return_if_the_new_agent_fails(host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> None:
    before, started = saved_config.load(host.data), []

    def launch(_runtime: Path, words: list[str], key: bytes, **_: object) -> None:
        started.append((launch_arguments(words).value("--mtu"), key))
        if len(started) == 1:
            raise Failure("the MTU is too large")

    monkeypatch.setattr(daemon, "launch", launch)
    monkeypatch.setattr(systemd, "runs", lambda _pid: False)
    new = before.launch._replace(words=["--mtu=9000"])
    with pytest.raises(Failure, match="too large\nIt is running with the previous options"):
        _start_or_restore(host.runtime, 1, KEY, Stored(host.data, before), new)
    assert started == [("9000", KEY), ("1300", KEY)]
    assert saved_config.load(host.data) == before


def test_hole_punching_is_saved_for_a_stopped_host_whose_password_comes_from_elsewhere(host: FakeHost) -> None:
    launch = saved_config.load(host.data).launch._replace(has_key=False)
    saved_config.update(host.data, lambda _: SavedConfig(launch, encryption=saved_config.Encryption.EXPECTED))
    assert set_options(host.runtime, ["--hole-punching"], "") == 0
