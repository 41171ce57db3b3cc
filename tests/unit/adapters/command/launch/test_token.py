"""Tests join tokens (`weave launch --join`), which contain the network password and a peer's address."""

import shlex
from pathlib import Path

import pytest

from adapters.command.cli import main
from adapters.command.launch import token
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError
from adapters.shared.password import warnings_about

TOKEN = token.encode("pä ss\n", "[fd00::1]:7000")
PASSWORD = "w." + "Ab3-" * 5 + "xy"
GENERATED = token.encode(PASSWORD, "192.0.2.1")


@pytest.mark.parametrize("args", [["--join", TOKEN], [f"-join={TOKEN}\r\n"], [TOKEN], []])
def test_a_token_becomes_a_password_and_a_peer(args: list[str]) -> None:
    env = {} if args else {"WEAVE_JOIN": TOKEN}
    assert token.expanded([*args, "h3"], env, with_peer=True) == ["--password", "pä ss\n", "[fd00::1]:7000", "h3"]
    assert env == {}, "the agent does not inherit it"


def test_resume_with_a_token_uses_its_password_but_not_its_peer() -> None:
    assert token.expanded(["--resume", "--join", TOKEN], {}, with_peer=True) == ["--password", "pä ss\n", "--resume"]


def test_truncated_token_is_refused() -> None:
    for offset in range(TOKEN.index("@") + 1):
        for broken in (TOKEN[:offset], TOKEN[:offset] + TOKEN[offset + 1 :]):
            with pytest.raises(Failure, match="incomplete"):
                token.expanded(["--join", broken], {}, with_peer=True)


def test_join_command_includes_only_network_wide_options() -> None:
    line = token.join_line(TOKEN, ["--name", "::1", "--port=7000", "--ipalloc-range", "10.9.0.0/16"])
    assert shlex.split(line) == ["weave", "launch", "--port=7000", "--ipalloc-range=10.9.0.0/16", "--join", TOKEN]


@pytest.mark.parametrize("damage", ["“{}”", "'{}'", "<{}>", "{}.", "{},", "{})", "\u200b{}", "{}\u200b", "--jion={}"])
@pytest.mark.parametrize("option", [[], ["--join"]])
def test_a_damaged_token_is_refused_without_being_quoted(damage: str, option: list[str]) -> None:
    with pytest.raises(Failure, match="token") as refusal:
        token.expanded([*option, damage.format(GENERATED)], {}, with_peer=True)
    assert GENERATED[7:20] not in str(refusal.value)


@pytest.mark.parametrize("arg", [GENERATED[:20], GENERATED.capitalize(), GENERATED.replace("-", "\u2013", 1)])
def test_part_of_a_token_does_not_become_a_peer(arg: str) -> None:
    with pytest.raises(Failure, match="incomplete or mistyped"):
        token.expanded([arg], {}, with_peer=True)


def test_the_second_half_of_a_token_does_not_become_a_peer() -> None:
    with pytest.raises(Failure, match="incomplete or mistyped"):
        token.check_peers([GENERATED[20:]])


@pytest.mark.parametrize("verb", ["connect", "forget", "rmpeer", "why", "dns-lookup", "ls"])
def test_token_is_refused_wherever_a_peer_or_a_name_is_expected(verb: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([verb, GENERATED]) == 1
    assert capsys.readouterr().err.startswith("a token is not a peer")


def test_a_carriage_return_after_a_token_is_ignored() -> None:
    assert token.expanded([f"{GENERATED}\r"], {}, with_peer=True) == ["--password", PASSWORD, "192.0.2.1"]


@pytest.mark.parametrize(
    "args", [["weave1-node3"], ["--password", GENERATED], [f"-password=“{GENERATED}”"], ["--nickname", "me@home"]]
)
def test_names_and_passwords_that_resemble_a_token_keep_their_meaning(args: list[str]) -> None:
    assert token.expanded(args, {}, with_peer=True) == args


@pytest.mark.parametrize(("value", "password"), [(GENERATED, PASSWORD), ("correct horse", "correct horse")])
def test_old_password_may_be_a_token_or_a_password(value: str, password: str) -> None:
    assert token.expanded([token.OLD_OPTION, value], {}, with_peer=True) == [token.OLD_OPTION, password]


def test_a_token_as_the_password_gets_a_warning_that_names_the_option() -> None:
    (warning,) = warnings_about(GENERATED)
    assert "--join" in warning


@pytest.mark.parametrize("value", ["", " ", "\r"])
def test_empty_weave_join_fails_a_launch_but_not_the_systemd_unit(value: str) -> None:
    with pytest.raises(Failure, match="WEAVE_JOIN is empty"):
        token.expanded([], {"WEAVE_JOIN": value}, with_peer=True)
    assert token.expanded([], {"WEAVE_JOIN": value}, with_peer=True, is_strict=False) == []


@pytest.mark.parametrize(
    ("port", "address", "expected"),
    [
        ("6783", "", "127.0.0.1"),
        ("7000", "", "127.0.0.1:7000"),
        ("7000", "gateway.example.com.", "gateway.example.com.:7000"),
        ("7000", "203.0.113.7:6783", "203.0.113.7:6783"),
        ("6783", "2001:db8::7", "[2001:db8::7]:6783"),
    ],
)
def test_token_address_can_be_overridden_and_includes_the_port(
    tmp_path: Path, port: str, address: str, expected: str
) -> None:
    settings = parse(["--name=::1", f"--data-dir={tmp_path}", "--host=127.0.0.1", "--port", port], {})
    args = token.expanded([token.token_for(settings, "secret", address)], {}, with_peer=True)
    assert args == ["--password", "secret", expected]


@pytest.mark.parametrize("option", ["--secure", f"--join={TOKEN}"])
def test_agent_rejects_the_secure_and_join_options(option: str) -> None:
    with pytest.raises(SettingsError, match="on the first host"):
        parse(["--name=::1", option], {})


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("--share-labels traefik. --share-labels=caddy,traefik.", ["--share-labels=traefik.,caddy"]),
        ("--share-labels= --network-range=10.48.0.0/12 --ipalloc-init observer", []),
        ("-network-range 172.30.0.0/16", ["--network-range=172.30.0.0/16"]),
    ],
)
def test_join_command_carries_all_label_prefixes_and_a_changed_network_range(args: str, expected: list[str]) -> None:
    assert shlex.split(token.join_line(TOKEN, args.split(), {}))[2:-2] == expected
