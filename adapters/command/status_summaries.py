"""Summarises long output of `weave status connections` and `peers` on terminals. Pipes get the full output."""

from collections import Counter
from collections.abc import Iterable

from core.wording.lists import first_items

LINES_MAX = 100
"""Longer output is summarised."""
SHOWN_MAX = 10
"""The maximum number of problem entries in a summary."""


def counted(kinds: Iterable[str]) -> str:
    """Return how many there are of each kind, the most frequent first: `990 connected, 10 not connected`."""
    return ", ".join(f"{count} {kind}" for kind, count in Counter(kinds).most_common(SHOWN_MAX))


def first_of(unhealthy: list[str]) -> list[str]:
    """Return the first entries, and how many more there are."""
    return first_items(unhealthy, SHOWN_MAX, "… and {} more with problems")


def status_summary(part: str, text: str) -> str:
    """Return a status section unchanged, or summarised if it is long. This parses the same columns as scripts do."""
    lines = text.splitlines()
    if len(lines) <= LINES_MAX or part not in ("connections", "peers"):
        return text
    hint = f"Full list: 'weave status {part} | less'. One host: 'weave ls HOST'.\n"
    return "\n".join((*(_peers(lines) if part == "peers" else _connections(lines)), hint))


def _connections(lines: list[str]) -> list[str]:
    rows = [line.split() for line in lines]
    kinds = [" ".join(row[2:5]) if row[2] == "established" else row[2] for row in rows]
    down = [line for line, row in zip(lines, rows, strict=True) if row[2] != "established"]
    slow = [line for line, row in zip(lines, rows, strict=True) if row[2] == "established" and row[4] != "fastdp"]
    return [f"{len(lines)} connections: {counted(kinds)}", *first_of(down + slow)]


def _peers(lines: list[str]) -> list[str]:
    peers: list[tuple[str, list[str]]] = []
    for line in lines:
        if line.startswith(" "):
            peers[-1][1].append(line.split()[-1])
        else:
            peers.append((line, []))
    unhealthy = [(peer, states) for peer, states in peers if "pending" in states or not states]
    unhealthy.sort(key=lambda pair: pair[1].count("established"))
    total = counted(state for _, states in peers for state in states) or "none"
    shown = first_of([f"{peer}: {counted(states) or 'no connection'}" for peer, states in unhealthy])
    return [f"{len(peers)} peers; their connections: {total}", *shown]
