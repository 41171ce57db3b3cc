"""Translates messages into the wording of earlier versions, which stored scenario files quote in their expectations.

`former_wording.json` maps each reworded message to its text in version 0.6.0. In both, `{}` stands for a value, and in
the old text `{N}` stands for the Nth value of the new one. Add an entry when you reword an alarm, a refusal or a
status.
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
    """Return the table, longest message first, because a short one may be part of a longer one."""
    table: dict[str, str] = json.loads(Path(__file__).with_suffix(".json").read_text("utf-8"))
    return tuple((_pattern(new), table[new]) for new in sorted(table, key=len, reverse=True))


def _pattern(message: str) -> re.Pattern[str]:
    start, end = "^" if message.startswith("{}") else "", "$" if message.endswith("{}") else ""
    return re.compile(start + "(.*?)".join(map(re.escape, message.split("{}"))) + end)
