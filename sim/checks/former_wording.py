"""Translates the agent's messages into their wording in earlier versions, so that old scenario files still pass.

Stored simulation scenarios assert that certain messages appear, and quote them as they were worded at the time.
`former_wording_0_7_0.json` maps each reworded message to its text in version 0.7.0, and `former_wording.json` maps
those to version 0.6.0. Add an entry to the first when you reword an alarm, an error response or a status line.
"""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path

from core.ipam.removal.unreachable_peers import CAVEAT

ADDED_ADVICE = "; until the disk is repaired"
"""The beginning of advice that version 0.10.0 did not give."""


def former_wordings(line: str) -> tuple[str, ...]:
    """Return the forms that a line had in earlier versions. The oldest advise `weave rmpeer` without a caveat."""
    in_0_10_0 = line.partition(ADDED_ADVICE)[0]
    in_0_7_0 = _translated(in_0_10_0, "former_wording_0_7_0.json")
    former = _translated(in_0_7_0, "former_wording.json")
    return former, former.partition(CAVEAT)[0], in_0_7_0, in_0_7_0.partition(CAVEAT)[0], in_0_10_0


def _translated(line: str, file: str) -> str:
    for pattern, old in _translations(file):
        if match := pattern.search(line):
            line = line[: match.start()] + old.format(*match.groups()) + line[match.end() :]
    return line


@cache
def _translations(file: str) -> tuple[tuple[re.Pattern[str], str], ...]:
    """Return the table, longest message first, because a short one may be part of a longer one.

    In both texts of an entry, `{}` stands for a value. In the old text, `{N}` stands for the Nth value of the new one.
    """
    table: dict[str, str] = json.loads(Path(__file__).with_name(file).read_text("utf-8"))
    return tuple((_pattern(new), table[new]) for new in sorted(table, key=len, reverse=True))


def _pattern(message: str) -> re.Pattern[str]:
    start, end = "^" if message.startswith("{}") else "", "$" if message.endswith("{}") else ""
    return re.compile(start + "(.*?)".join(map(re.escape, message.split("{}"))) + end)
