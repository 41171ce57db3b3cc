"""Tests that an update of `.env` in place survives a kill at any byte."""

import os
import stat
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import env_update

OLD, NEW = b"COMPOSE_FILE=a.yaml\nPASSWORD=secret\n", b"COMPOSE_FILE=a.yaml:weave.yaml\nPASSWORD=secret\n"


class Killed(BaseException):
    pass


@pytest.fixture
def env(tmp_path: Path) -> Path:
    (tmp_path / ".env").write_bytes(OLD)
    return tmp_path / ".env"


def interrupt(env: Path, left: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    def overwrite(*_: object) -> None:
        env.write_bytes(left)
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(env_update, "_overwrite", overwrite)
        with pytest.raises(Killed):
            env_update.write_in_place(env, NEW)


def test_an_update_keeps_the_file_itself_and_leaves_no_copy(env: Path) -> None:
    inode = env.stat().st_ino
    for contents in (NEW, OLD):
        env_update.write_in_place(env, contents)
        assert (env.read_bytes(), env.stat().st_ino, os.listdir(env.parent)) == (contents, inode, [".env"])
    assert env_update.recover(env) == []


@pytest.mark.parametrize("left", [OLD, NEW[:25] + OLD[25:], NEW[:40], NEW, b"", bytes(len(NEW))])
def test_a_repeated_command_restores_a_torn_file_from_a_private_copy(
    env: Path, left: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupt(env, left, monkeypatch)
    assert {stat.S_IMODE(copy.stat().st_mode) for copy in env.parent.glob(".env.*")} == {0o600}
    assert "restored" in env_update.recover(env)[0]
    assert (env.read_bytes(), os.listdir(env.parent)) == (OLD, [".env"])


def test_an_edit_after_the_interruption_is_not_overwritten(env: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    interrupt(env, OLD.replace(b"secret", b"other"), monkeypatch)
    with pytest.raises(Failure, match="edited since"):
        env_update.recover(env)
    assert b"other" in env.read_bytes()


def test_a_file_with_a_second_name_is_not_replaceable(env: Path) -> None:
    if os.listxattr(env):
        pytest.skip("files here have extended attributes, so none is replaceable")
    assert env_update.is_replaceable(env)
    env.with_name("other").hardlink_to(env)
    assert not env_update.is_replaceable(env)
