"""Edits `COMPOSE_FILE` in the text of a project's `.env`, and leaves every other character as it is.

Source: compose-go, dotenv/parser.go.
"""

import re
from collections.abc import Callable, Sequence

VARIABLE = "COMPOSE_FILE"
STATEMENT = re.compile(
    r"""(?:^|(?<=\A\ufeff)) [^\S\n]* (?:export[^\S\n]+)? (?P<key>[\w.\[\]-]+) [^\S\n]* [=:] [^\S\r\n]*
    (?P<quote>["'])? (?P<value>(?(quote) (?:\\[\s\S]|(?!(?P=quote))[^\\])* | (?:(?![^\S\n]*(?:\ \#|$)).)* )) .*\n?""",
    re.MULTILINE | re.VERBOSE,
)
"""Every variable is matched, because a quoted value may span lines that look like assignments."""


def has_list(text: str) -> bool:
    """Return whether the variable is assigned."""
    return bool(_assignments(text))


def plain_list(text: str) -> str | None:
    """Return the variable's value if it is assigned once, and literally; None if only Compose can tell."""
    assignments = _assignments(text)
    if len(assignments) != 1 or text.count(VARIABLE) != 1:
        return None
    literal = re.fullmatch(rf"{VARIABLE}=([\w./:-]+)\n", assignments[0][0], re.ASCII)
    return literal and literal[1]


def with_files(text: str, separator: str, is_removed: Callable[[str], bool], added: Sequence[str]) -> str:
    """Remove entries from the list of files, and append others. The user's quotes, variables and comments stay."""
    if added and not has_list(text):
        newline = "\r\n" if "\r\n" in text else "\n"
        text += f"{newline if text and not text.endswith(newline[-1]) else ''}{VARIABLE}={newline}"
    for match in reversed(_assignments(text)):
        entries = [*(entry for entry in match["value"].split(separator) if entry and not is_removed(entry)), *added]
        start, end = match.span("value") if entries else match.span()
        # Only the last assignment counts.
        text, added = text[:start] + separator.join(entries) + text[end:], ()
    return text


def _assignments(text: str) -> list[re.Match[str]]:
    return [match for match in STATEMENT.finditer(text) if match["key"] == VARIABLE]
