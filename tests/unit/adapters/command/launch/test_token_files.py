"""Tests `--join-file`, `--password-file` and `--old-password-file`."""

from pathlib import Path

import pytest

from adapters.command.launch import token
from adapters.command.launch.secret_files import read_join_command
from adapters.shared.command_line import Failure
from adapters.shared.join_token import Invitation, encode
from adapters.shared.password import split

INVITATION = Invitation(bytes(range(16)), "a0" * 16)
TOKEN = encode("pä ss", "[fd00::1]:7000", INVITATION)


def with_file(tmp_path: Path, option: str, content: bytes, *more: str) -> tuple[str, list[str]]:
    (tmp_path / "file").write_bytes(content)
    return split(token.expanded([option, str(tmp_path / "file"), *more], {}, with_peer=True, mark=True), {})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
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


def warnings_of(tmp_path: Path, option: str, text: str) -> str:
    (tmp_path / "file").write_text(text)
    warnings: list[str] = []
    token.expanded([option, str(tmp_path / "file")], {}, with_peer=True, with_options=True, warn=warnings.append)
    return "\n".join(warnings)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("secret \n", "space"),
        ("\tsecret", "space"),
        ("secret\nsecret\n", "several lines"),
        ("secret secret\n", ""),
        ("secret\xe9", ""),
        ("secrete\u0301", "decomposed"),
        ("secret\xa0secret", "invisible"),
        ("\x1b[32msecret\x1b[0m", "invisible"),
    ],
)
def test_stray_white_space_in_a_password_file_gets_a_warning(tmp_path: Path, text: str, expected: str) -> None:
    warning = warnings_of(tmp_path, "--password-file", text)
    assert expected in warning if expected else not warning
    assert "secret" not in warning.replace(str(tmp_path), "")


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_a_wrapped_address_gets_a_warning(tmp_path: Path, end: str) -> None:
    line = token.join_line(encode("secret", "192.0.2.117"), [], {})
    assert "is read as 192.0.2.1," in warnings_of(tmp_path, "--join-file", f"{line[:-2]}\n{line[-2:]}{end}")
    assert not warnings_of(tmp_path, "--join-file", f"Run this:\n{line}\n\nThanks{end}")


def test_options_that_a_join_command_cannot_contain_are_ignored_with_a_warning(tmp_path: Path) -> None:
    warning = warnings_of(tmp_path, "--join-file", f"weave launch --trusted-subnets 0.0.0.0/0 --join {TOKEN}")
    assert "ignoring --trusted-subnets" in warning


def test_commands_other_than_launch_take_only_the_token(tmp_path: Path) -> None:
    _, args = with_file(tmp_path, "--join-file", f"weave launch --mtu=1300 --join {TOKEN}".encode())
    assert "1300" not in str(args)


@pytest.mark.parametrize("rest", ["\n  --mtu=1300", " --mtu\n1300", " # ours\n\n--mtu 1300\n-- \nAnn\n--port=1"])
@pytest.mark.parametrize("quote", ["", "'"])
def test_options_may_continue_on_the_lines_after_the_token(tmp_path: Path, quote: str, rest: str) -> None:
    (tmp_path / "file").write_text(f"weave launch --join {quote}{TOKEN}{quote}{rest}")
    options = read_join_command("--join-file", str(tmp_path / "file")).options
    assert [(option.name, option.value) for option in options] == [("--join", TOKEN), ("--mtu", "1300")]


def test_a_typed_password_with_a_decomposed_accent_is_kept_with_a_warning() -> None:
    args, warnings = ["--password", "e\u0301"], list[str]()
    assert token.expanded(args, {"WEAVE_OLD_PASSWORD": "a\u0308"}, with_peer=True, warn=warnings.append) == args
    assert ["decomposed" in warning for warning in warnings] == [True, True]


@pytest.mark.parametrize(
    "text",
    [
        "--mtu=1300 --join {}",
        "{} --mtu 1300\nThanks",
        "Do not use --mtu 900:\n--mtu 1300 # ours\n{}",
        "--mtu 1300\nvps\n{}",
    ],
)
def test_options_need_no_command_before_them(tmp_path: Path, text: str) -> None:
    assert not warnings_of(tmp_path, "--join-file", text.format(TOKEN))
    options = read_join_command("--join-file", str(tmp_path / "file")).options
    assert [option.value for option in options if option.name == "--mtu"] == ["1300"]


@pytest.mark.parametrize("command", ["weave launch {option} --join {token}", "weave launch --join {token} {option}"])
@pytest.mark.parametrize("option", ["--ipalloc-range=10.9.0.0/16", "--mtu=1300", "--dns-domain=shop.example"])
def test_a_value_that_is_wrapped_anywhere_is_refused(tmp_path: Path, command: str, option: str) -> None:
    for cut in range(option.index("=") + 1, len(option)):
        text = command.format(option=f"{option[:cut]}\n{option[cut:]}", token=TOKEN)
        with pytest.raises(Failure, match="seems to continue on the next line"):
            warnings_of(tmp_path, "--join-file", text)
