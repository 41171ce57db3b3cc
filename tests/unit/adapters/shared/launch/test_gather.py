"""Tests what a launch learns from the last and from the chosen data directory."""

from dataclasses import replace
from pathlib import Path

import pytest

from adapters.shared import saved_config
from adapters.shared.agent_process import write_options
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.launch import missing_config
from adapters.shared.launch.gather import data_directories
from adapters.shared.launch.inputs import Stored
from adapters.shared.saved_config import Encryption


@pytest.fixture
def env(tmp_path: Path) -> dict[str, str]:
    """The environment of a host whose last agent used the directory `last`."""
    (tmp_path / "last").mkdir()
    write_options(tmp_path, [f"--data-dir={tmp_path / 'last'}"])
    return {"WEAVE_RUNTIME_DIR": str(tmp_path)}


def test_symbolic_link_to_the_last_directory_is_not_another_directory(env: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("last")
    assert data_directories([], env, has_unit=False) == (Stored(tmp_path / "last"), None)
    for name, directory in (("link", "last"), ("new", "new")):
        _, chosen = data_directories(["--data-dir", str(tmp_path / name)], env, has_unit=False)
        assert chosen == Stored(tmp_path / directory)


@pytest.mark.parametrize(
    ("has_journal", "nft_status", "expected"),
    [
        (True, 0, Encryption.EXPECTED),
        (True, 1, Encryption.OPTIONAL),
        (True, None, Encryption.OPTIONAL),
        (False, 0, Encryption.OPTIONAL),
    ],
)
def test_firewall_table_shows_that_the_journal_of_version_0_6_0_was_encrypted(
    env: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    has_journal: bool,
    nft_status: int | None,
    expected: Encryption,
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    if nft_status is not None:
        (tmp_path / "nft").write_text(f"#!/bin/sh\nexit {nft_status}\n")
        (tmp_path / "nft").chmod(0o755)
    if has_journal:
        (tmp_path / "last" / JOURNAL_FILE).touch()
    assert data_directories([], env, has_unit=False)[0].config.encryption is expected


def test_firewall_table_does_not_override_a_saved_configuration(
    env: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(missing_config, "_has_overlay_firewall", lambda: True)
    (tmp_path / "last" / JOURNAL_FILE).touch()
    saved_config.update(tmp_path / "last", lambda config: replace(config, has_new_peers=True))
    assert data_directories([], env, has_unit=False)[0].config.encryption is Encryption.OPTIONAL
