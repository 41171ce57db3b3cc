"""Tests shell tab completion for the `weave` command."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from adapters.command import completion
from adapters.command.common import UsageError
from adapters.command.completion import candidates, run
from adapters.command.table import COMMANDS

ROOT = Path(__file__).parents[4]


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


@pytest.mark.system
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_script_runs_in_its_shell(tmp_path: Path, shell: str) -> None:
    program = shutil.which(shell)
    if program is None:
        pytest.skip(f"{shell} is not installed")
    (tmp_path / "weave").write_text(f'#!/bin/sh\nexec "{sys.executable}" -m adapters.command.cli "$@"\n')
    (tmp_path / "weave").chmod(0o755)
    scripts = {
        "bash": "COMP_WORDS=(weave status con); COMP_CWORD=2; _weave; echo ${COMPREPLY[@]}",
        # zsh's completion system needs a terminal, so a stub of `_describe` prints the candidates.
        "zsh": "function _describe { print -r -- ${${(P)2}%%:*} }; words=(weave status con); CURRENT=3; _weave",
        "fish": "complete -C 'weave status con'",
    }
    before = "function compdef { }\n" if shell == "zsh" else ""
    env = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT), "HOME": str(tmp_path)}
    command = (program, "-c", f"{before}{run([shell])}{scripts[shell]}")
    result = subprocess.run(command, env=env, capture_output=True, text=True, check=True)
    assert (result.stdout.strip(), result.stderr) == ("connections", "")
