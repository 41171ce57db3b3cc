"""Tests the saved configuration files: permissions, corruption, and compatibility with earlier versions."""

import errno
import json
import os
from pathlib import Path

import pytest

from adapters.shared import saved_config
from adapters.shared.command_line import Failure
from adapters.shared.docker.tls import Tls
from adapters.shared.join_token import encode
from adapters.shared.password import NO_KEY, stretched
from adapters.shared.saved_config import Encryption, Launch, SavedConfig

KEY, OTHER_KEY = b"k" * 32, b"o" * 32
LAUNCH = Launch(["--mtu=1300", "host1"], ["--proxy=true"], {"HOME": "/root"}, "/", has_key=True, resume=False)
CONFIG = SavedConfig(
    LAUNCH, Encryption.REQUIRED, True, KEY, encode("secret", "host1"), True, Tls(("a", "b", "c"), is_verifying=True)
)


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(saved_config, "UNIT_DIRECTORY", tmp_path / "etc")
    monkeypatch.setattr(saved_config, "VOLATILE_UNIT_DIRECTORY", tmp_path / "run")
    saved_config.update(tmp_path / "data", lambda _: CONFIG)
    return tmp_path / "data"


def test_saved_config_round_trips_has_mode_0600_and_is_deleted_completely(data: Path) -> None:
    assert saved_config.load(data) == CONFIG
    assert {file.stat().st_mode & 0o777 for file in data.iterdir()} == {0o600}
    saved_config.delete(data)
    assert list(data.iterdir()) == []
    assert saved_config.load(data) == SavedConfig()


@pytest.mark.parametrize("successes", [0, 1])
def test_full_disk_leaves_the_previous_config_intact(
    data: Path, monkeypatch: pytest.MonkeyPatch, successes: int
) -> None:
    remaining = iter(range(successes))

    def sync(_fd: int) -> None:
        if next(remaining, None) is None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    before = {file: file.read_bytes() for file in data.iterdir()}
    monkeypatch.setattr(os, "fsync", sync)
    with pytest.raises(OSError, match="No space"):
        saved_config.update(data, lambda _: SavedConfig().with_key(OTHER_KEY))
    assert {file: file.read_bytes() for file in data.iterdir()} == before


@pytest.mark.parametrize("text", [b"", b"{", b"[]", b"null", b"\xff", b'{"format": 1}', b'{"format": 2}'])
def test_a_damaged_or_newer_file_keeps_the_host_encrypted(data: Path, text: bytes) -> None:
    (data / "config.json").write_bytes(text)
    saved = saved_config.load(data)
    assert "config.json" in saved.damage
    assert (saved.encryption, saved.key) == (Encryption.REQUIRED, KEY)


def test_a_missing_key_is_still_expected(data: Path) -> None:
    (data / "key").unlink()
    saved = saved_config.load(data)
    assert (saved.has_key, saved.key) == (True, None)


def test_the_token_of_an_earlier_version_provides_the_key(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(f"{encode('secret', 'host1')}\n")
    saved = saved_config.load(tmp_path)
    assert (saved.encryption, saved.key, saved.token_password()) == (Encryption.REQUIRED, stretched("secret"), "secret")


def test_a_token_that_does_not_belong_to_the_key_is_never_used(data: Path) -> None:
    assert saved_config.load(data).token_password() == ""


def test_a_password_that_an_earlier_version_has_changed_takes_precedence(data: Path) -> None:
    saved_config.write_unit_launch(LAUNCH, OTHER_KEY)
    assert json.loads((data.parent / "etc/launch").read_text()).keys() == {
        *("words", "found", "variables", "folder", "has_key", "resume")
    }, "version 0.6.0 refuses other fields"
    saved = saved_config.load(data, is_unit=True)
    assert (saved.key, saved.token, saved.encryption) == (OTHER_KEY, "", Encryption.REQUIRED)


def test_launch_is_saved_under_run_if_etc_is_not_writable(data: Path) -> None:
    (data.parent / "etc/.launch.new").mkdir(parents=True)
    assert "only until the next boot" in saved_config.write_unit_launch(LAUNCH, KEY)
    assert (saved_config.unit_launch(), saved_config.unit_key_file().read_bytes()) == (LAUNCH, KEY)
    assert not (data.parent / "etc/launch.key").exists()


def test_a_container_that_does_not_start_leaves_the_previous_key(data: Path) -> None:
    with pytest.raises(Failure), saved_config.container_key(data, data.parent / "run", OTHER_KEY) as file:
        raise Failure(file.read_bytes().decode())
    assert saved_config.load(data) == CONFIG


@pytest.mark.parametrize(
    ("before", "key", "after"),
    [
        (Encryption.OPTIONAL, KEY, Encryption.EXPECTED),
        (Encryption.REQUIRED, OTHER_KEY + KEY, Encryption.REQUIRED),
        (Encryption.REQUIRED, NO_KEY + KEY, Encryption.OPTIONAL),
        (Encryption.OPTIONAL, None, Encryption.OPTIONAL),
    ],
)
def test_encryption_state_after_a_start_depends_on_the_key_and_previous_state(
    before: Encryption, key: bytes | None, after: Encryption
) -> None:
    assert SavedConfig(encryption=before).after_start(key, is_saved=True).encryption is after


def test_host_that_an_earlier_release_has_relaunched_without_its_password_stays_unencrypted(tmp_path: Path) -> None:
    saved_config.update(tmp_path, lambda _: SavedConfig(Launch(["host1"], [], {}, "/", has_key=False, resume=False)))
    file = tmp_path / "config.json"
    file.write_text(file.read_text().replace('"optional"', '"lost"'))
    assert '"lost"' in file.read_text()
    saved = saved_config.load(tmp_path)
    assert (saved.encryption, saved.damage, saved.launch and saved.launch.words) == (Encryption.OPTIONAL, "", ["host1"])


def test_file_of_a_release_that_did_not_record_trusted_subnets_is_read(data: Path) -> None:
    values = json.loads((data / "config.json").read_text())
    del values["trusted_for_admission"]
    (data / "config.json").write_text(json.dumps(values))
    assert saved_config.load(data) == CONFIG
