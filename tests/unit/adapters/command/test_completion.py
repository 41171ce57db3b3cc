"""Tests shell tab completion for the `weave` command."""

import shlex
import subprocess

import pytest

from adapters.command import completion
from adapters.command.common import UsageError
from adapters.command.completion import candidates, run
from adapters.command.table import COMMANDS


@pytest.fixture(autouse=True)
def names(monkeypatch: pytest.MonkeyPatch) -> None:
    kinds = {kind: lambda kind=kind: iter((f"{kind}1", f"{kind}2", "a\nb")) for kind in completion._NAMES}
    monkeypatch.setattr(completion, "_NAMES", kinds)


def offered(*args: str) -> list[str]:
    return [candidate for candidate, _ in candidates(list(args))]


def test_every_subcommand_is_offered_with_its_description() -> None:
    assert set(offered("")) == {*COMMANDS, "help"}
    assert candidates(["stat"]) == [("status", COMMANDS["status"].summary)]


@pytest.mark.parametrize(
    ("command_line", "expected"),
    [
        ("status |con", "connections"),
        ("status dns|", ""),
        ("status |--", "--json --help"),
        ("service |", "export import bind route ls rm"),
        ("service rm|", "service1 service2"),
        ("service export |--c", "--check"),
        ("attach |", "container1 container2"),
        ("connect |peer2", "peer2"),
        ("rmpeer |nickname2", "nickname2"),
        ("at -5m|", "status report ps why"),
        ("at -5m status |ip", "ipam"),
        ("completion|", "bash zsh fish"),
        ("launch |--nick", "--nickname"),
        ("launch |--net", "--network-range"),
        ("launch |--nets", ""),
        ("launch|", "peer1 peer2"),
        ("launch --password-file|", ""),
        ("launch --data-dir =|", ""),
        ("launch --plugin-socket|", ""),
        ("launch --password-file secret|", "peer1 peer2"),
        ("invite --password-file|", ""),
        ("import|", ""),
        ("import --connect|", "peer1 peer2"),
        ("help |comp", "compose-up compose-override completion"),
        ("stop|", ""),
        ("nonsense|", ""),
    ],
)
def test_argument_completions_follow_the_usage_text(command_line: str, expected: str) -> None:
    before, _, current = command_line.partition("|")
    completions = offered(*before.split(), current)
    assert completions == expected.split()


def test_completion_scripts_exist_for_bash_zsh_and_fish() -> None:
    assert all("weave completion --words" in run([shell]) for shell in ("bash", "zsh", "fish"))
    with pytest.raises(UsageError):
        run(["csh"])


def test_bash_quotes_each_candidate() -> None:
    nickname = "Ann's laptop; *"
    script = f'weave() {{ echo "$NICKNAME"; }}\n{run(["bash"])}\n_weave; echo "${{COMPREPLY[@]}}"'
    inserted = subprocess.check_output(("bash", "-c", script), env={"NICKNAME": nickname}, text=True)
    assert shlex.split(inserted) == [nickname]
