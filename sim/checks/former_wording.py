"""Translates the agent's messages into their wording in earlier versions, so that old scenario files still pass.

Stored simulation scenarios assert that certain messages appear, and quote them as they were worded at the time.
`former_wording.json` maps each reworded message to its text in version 0.6.0. Add an entry there when you reword an
alarm, an error response or a status line.
"""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path

from core.ipam.unreachable_peers import CAVEAT


def former_wordings(line: str) -> tuple[str, ...]:
    """Return the forms that a line had in earlier versions. The oldest advise `weave rmpeer` without a caveat."""
    former = line
    for pattern, old in _translations():
        if match := pattern.search(former):
            former = former[: match.start()] + old.format(*match.groups()) + former[match.end() :]
    return former, former.partition(CAVEAT)[0], line.partition(CAVEAT)[0]


@cache
def _translations() -> tuple[tuple[re.Pattern[str], str], ...]:
    """Return the table, longest message first, because a short one may be part of a longer one.

    In both texts of an entry, `{}` stands for a value. In the old text, `{N}` stands for the Nth value of the new one.
    """
    table: dict[str, str] = json.loads(Path(__file__).with_suffix(".json").read_text("utf-8"))
    return tuple((_pattern(new), table[new]) for new in sorted(table, key=len, reverse=True))


def _pattern(message: str) -> re.Pattern[str]:
    start, end = "^" if message.startswith("{}") else "", "$" if message.endswith("{}") else ""
    return re.compile(start + "(.*?)".join(map(re.escape, message.split("{}"))) + end)
