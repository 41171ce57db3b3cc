"""Tests `--join-file`, `--password-file` and `--old-password-file`."""

from __future__ import annotations

from pathlib import Path

import pytest

from adapters.command.launch import token
from adapters.shared.command_line import Failure
from adapters.shared.join_token import Invitation, encode
from adapters.shared.password import split

INVITATION = Invitation(bytes(range(16)), "a0" * 16)
TOKEN = encode("pä ss", "[fd00::1]:7000", INVITATION)


def with_file(tmp_path: Path, option: str, content: bytes, *more: str) -> tuple[str, list[str]]:
    (tmp_path / "file").write_bytes(content)
    return split(token.expanded([option, str(tmp_path / "file"), *more], {}, with_peer=True, mark=True), {})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", "\n\n"])
def test_a_password_is_read_without_byte_order_mark_and_newlines(tmp_path: Path, encoding: str, end: str) -> None:
    assert with_file(tmp_path, "--password-file", f"pä ss {end}".encode(encoding)) == ("pä ss ", [])


@pytest.mark.parametrize("text", [TOKEN, f" {TOKEN}\r\n", f'"{TOKEN}"', token.join_line(TOKEN, ["--mtu=1300"], {})])
def test_a_file_may_hold_a_token_or_a_whole_join_command(tmp_path: Path, text: str) -> None:
    password, args = with_file(tmp_path, "--join-file", text.encode())
    assert (password, token.take_invitation(args)) == ("pä ss", (INVITATION, [token.JOINED, "[fd00::1]:7000"]))
    assert with_file(tmp_path, "--old-password-file", text.encode(), "--password=new") == ("new\0pä ss", [])


@pytest.mark.parametrize("option", token.FILE_OPTIONS)
@pytest.mark.parametrize("content", [b"", b"\n", b"secret\0\0\0", b"secret\xff", b"secret" * 3000], ids=len)
def test_an_unusable_file_is_refused_without_showing_its_content(tmp_path: Path, option: str, content: bytes) -> None:
    with pytest.raises(Failure, match=option) as failure:
        with_file(tmp_path, option, content)
    assert "secret" not in str(failure.value)


@pytest.mark.parametrize("args", [["--join-file"], ["--password-file=/nonexistent"], ["--join-file", TOKEN]])
def test_a_missing_file_is_refused(args: list[str]) -> None:
    with pytest.raises(Failure, match="-file") as failure:
        token.expanded(args, {}, with_peer=True)
    assert TOKEN not in str(failure.value)


def test_a_password_that_looks_like_one_of_these_options_stays_a_password() -> None:
    assert token.expanded(["--password", "--join-file"], {}, with_peer=True) == ["--password", "--join-file"]
