"""Tests that scripts read what they read in version 0.7.0, whose output for the same network is recorded in a file.

Never record that file again. JSON may gain fields, `weave status` and `weave service ls` may gain lines, and advice may
be reworded (`docs/reference/stability.md`).
"""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.unit.adapters.command.served_network import Weave

TRANSCRIPT = Path(__file__).with_name("piped_output_0_7_0.txt").read_text("utf-8")
CORRECTED = {"ls": ("cache.weave.local\n", "cache.weave.local (unreachable)\n")}
"""Wrong values in the recording, which the upgrade notes list: a dead host's container was shown as ready."""
ADDED = re.compile(
    r"^ +Service: warnings\n( +Warning: .*\n)+\n"
    r"|^ +(this host does not dial it,|no healthy endpoint for|Missing:) .*\n"
    r"|^  masquerades its clients\n",
    re.M,
)
"""A block and a line of `weave status`, steps of `weave why`, and an export's mode, which that version did not show."""
DIGEST = re.compile(r'("Digest": ?")[0-9a-f]{32}')
"""The hash of all stored facts, which changes whenever a record gains a field."""
RECORDED = {
    command: (int(status), out)
    for command, out, status in re.findall(r"^\$ weave ([^\n]*)\n(.*?)\[exit status (\d)\]$", TRANSCRIPT, re.M | re.S)
}


def without_advice(text: str) -> str:
    return re.sub(r'(→ |"Advice": ?")[^"\n]*', r"\1", text)


def without_additions(new: Any, old: Any) -> Any:
    if isinstance(new, dict) and isinstance(old, dict):
        return {key: without_additions(value, old[key]) for key, value in new.items() if key in old}
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return list(map(without_additions, new, old, strict=True))
    return new


@pytest.mark.parametrize("command", RECORDED)
def test_piped_output_and_exit_status_are_those_of_version_0_7_0(weave: Weave, command: str) -> None:
    (old_status, old), (status, new, _) = RECORDED[command], weave.piped(*command.split())
    assert status == old_status
    old = old.replace(*CORRECTED.get(command, ("", "")))
    old, new = DIGEST.sub(r"\1hash", old), DIGEST.sub(r"\1hash", new)
    if command == "report" or "--json" in command:
        expected = json.loads(without_advice(old))
        assert without_additions(json.loads(without_advice(new)), expected) == expected
    else:
        assert without_advice(ADDED.sub("", new)) == without_advice(old)


@pytest.mark.parametrize("command", ["ls --json", "status --json", "why --json web"])
def test_json_is_the_same_at_a_terminal(weave: Weave, command: str) -> None:
    assert weave.at_terminal(*command.split()).out == weave.piped(*command.split()).out
