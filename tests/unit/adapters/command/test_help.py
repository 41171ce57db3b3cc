"""Tests the overview, the help and the usage that are built from the help texts."""

from __future__ import annotations

import re

import pytest

from adapters.command import cli
from adapters.command.help import overview, usage_of
from adapters.command.table import COMMANDS


def test_overview_has_one_line_for_each_command_and_fits_a_terminal() -> None:
    listed = re.findall(r"^  (\S+) +[A-Z]", overview(), re.MULTILINE)
    assert sorted(listed) == sorted(COMMANDS)
    assert listed[:4] == ["launch", "status", "ls", "doctor"]
    assert max(map(len, overview().splitlines())) <= 90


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
