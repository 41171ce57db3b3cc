"""Tests the overview, the help and the usage that are built from the help texts."""

import re

import pytest

from adapters.command import cli
from adapters.command.help import overview, usage_of
from adapters.command.table import COMMANDS


def test_overview_has_one_line_for_each_command_and_fits_a_terminal() -> None:
    listed = re.findall(r"^  (\S+) +[A-Z]", overview(is_complete=True), re.MULTILINE)
    assert sorted(listed) == sorted(COMMANDS)
    assert listed[:4] == ["launch", "status", "ls", "doctor"]
    assert max(map(len, (overview() + overview(is_complete=True)).splitlines())) <= 90


def test_commands_for_testing_and_legacy_ones_are_listed_only_with_all(capfd: pytest.CaptureFixture[str]) -> None:
    for args, is_listed in ((["help"], False), (["help", "--all"], True), (["--help", "--all"], True)):
        assert cli.main(args) == 0
        out = capfd.readouterr().out
        assert [f"\n  {verb} " in out for verb in ("launch", "sim", "bridge-type")] == [True, is_listed, is_listed]
        assert ("weave help --all" in out) != is_listed


@pytest.mark.parametrize("args", ["help launch --all", "help --all launch", "launch --help --all", "launch --all -h"])
def test_help_of_launch_has_a_dozen_options_and_counts_the_others(args: str, capfd: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["launch", "--help"]) == 0
    short = capfd.readouterr().out
    assert cli.main(args.split()) == 0
    common, every = (re.findall(r"^  (-[\w-]+)", text, re.MULTILINE) for text in (short, capfd.readouterr().out))
    assert len(common) == 12
    assert {"--secure", "--join"} < set(common) < set(every)
    assert f"'weave help launch --all' lists {len(every) - 12} more options." in short


@pytest.mark.parametrize("verb", COMMANDS)
def test_help_of_a_command_has_its_summary_and_ends_with_its_example(
    verb: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["help", verb]) == 0
    out, err = capfd.readouterr()
    assert err == ""
    assert verb in ("lab", "sim") or out.startswith(f"{COMMANDS[verb].summary}.")
    assert out.rstrip().endswith(COMMANDS[verb].example)
    assert f"weave {verb}" in COMMANDS[verb].example


def test_usage_explains_only_its_own_placeholders() -> None:
    assert "where <peer> = " in usage_of("connect")
    assert "<cidr>" not in usage_of("connect")
