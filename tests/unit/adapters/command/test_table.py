"""Tests that the table of commands names real handlers, and describes every option."""

import argparse
import ast
import pkgutil
import re
from pathlib import Path

import pytest

from adapters.agent.__main__ import VERBS as AGENT_VERBS
from adapters.command.help import help_of, synopsis_of
from adapters.command.table import COMMANDS, IN_AGENT, Trait
from adapters.shared.options import settings

ROOT = Path(__file__).parents[4]
OPTION = re.compile(r"(?<![\w<-])--?[a-z][a-z-]*")
PARSERS = (
    *(
        f"command/{name}"
        for name in ("attach", "dns", "history", "ipam", "ls", "peers", "policy", "services", "status")
    ),
    "command/membership",
    "command/launch/join_commands",
    "tools/migration/command",
)
"""The modules that parse arguments without argparse, and run no other programs with options."""


@pytest.mark.parametrize("verb", [verb for verb in COMMANDS if Trait.OWN_HELP not in COMMANDS[verb].traits])
def test_every_option_in_a_usage_line_is_described(verb: str) -> None:
    described = OPTION.findall(" ".join(COMMANDS[verb].options))
    assert set(OPTION.findall(synopsis_of(verb))) == set(described) - {"--verbose"}


@pytest.mark.parametrize("verb", COMMANDS)
def test_every_handler_exists(verb: str) -> None:
    handler = COMMANDS[verb].handler
    assert verb in AGENT_VERBS if handler == IN_AGENT else callable(pkgutil.resolve_name(handler))


@pytest.mark.parametrize("verb", AGENT_VERBS)
def test_every_handler_of_the_agent_exists(verb: str) -> None:
    assert callable(pkgutil.resolve_name(AGENT_VERBS[verb]))


@pytest.mark.parametrize("module", PARSERS)
def test_every_option_that_a_command_parses_is_described(module: str) -> None:
    tree = ast.parse((ROOT / f"adapters/{module}.py").read_text())
    parsed = {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)}
    # `history.py` runs `python -m`.
    described = [*OPTION.findall("".join(map(help_of, COMMANDS))), "-m"]
    assert [text for text in parsed if isinstance(text, str) and OPTION.fullmatch(text) and text not in described] == []


def test_no_launch_option_is_hidden() -> None:
    actions = settings._parser()._actions
    assert [action.option_strings for action in actions if action.help in (None, argparse.SUPPRESS)] == []
