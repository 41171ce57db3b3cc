"""Tests how later commands find the options and the data directory of the last launch."""

from pathlib import Path

import pytest

from adapters.shared import last_launch, saved_config
from adapters.shared.last_launch import (
    data_directory,
    last_data_directory,
    last_settings,
    record_data_directory,
)
from adapters.shared.options.settings import launch_arguments
from adapters.shared.saved_config import Launch, SavedConfig
from tests.unit.core.playbook import ME


@pytest.fixture
def default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The default data directory of a host that has just booted."""
    monkeypatch.setattr(last_launch, "DATA_DIRECTORY", str(tmp_path / "default"))
    monkeypatch.setattr(last_launch, "runtime_directory", lambda _: tmp_path / "run")
    return tmp_path / "default"


def test_data_directory_is_found_after_a_reboot_until_it_is_forgotten(default: Path, tmp_path: Path) -> None:
    (tmp_path / "moved").mkdir()
    record_data_directory(tmp_path / "moved", {})
    assert data_directory({}) == last_data_directory({"WEAVE_DATA_DIR": "/new"}, otherwise=None) == tmp_path / "moved"
    record_data_directory(None, {})
    assert data_directory({}) == default


def test_agent_with_its_own_runtime_directory_leaves_the_hosts_record_alone(default: Path, tmp_path: Path) -> None:
    env = {"WEAVE_RUNTIME_DIR": str(tmp_path / "run")}
    record_data_directory(tmp_path / "lab", env)
    assert not default.exists()
    assert last_data_directory(env, otherwise=tmp_path / "lab") == tmp_path / "lab"


def test_saved_options_and_variables_apply_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    launch = Launch(
        [f"--name={ME}", "--docker-api=", "--data-dir=relative", "--", "host1"],
        [],
        {"WEAVE_PORT": "7000"},
        "/",
        False,
        False,
    )
    saved_config.update(tmp_path, lambda _: SavedConfig(launch))
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("WEAVE_DATA_DIR", str(tmp_path))
    settings = last_settings()
    assert (settings.config.port, settings.config.targets, settings.data) == (7000, ("host1",), tmp_path)


@pytest.mark.parametrize(
    ("args", "value"),
    [(["--mtu=1", "-mtu", "2"], "2"), (["--mtu", "1", "--mtu="], ""), (["--mtu-max=1", "mtu"], None)],
)
def test_last_value_of_an_option_counts_in_any_spelling(args: list[str], value: str | None) -> None:
    assert launch_arguments(args).value("--mtu") == value
