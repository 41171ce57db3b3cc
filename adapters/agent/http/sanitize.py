"""Replaces control characters in text that may come from other hosts, before it is displayed.

This prevents injected newlines and terminal escape sequences.
"""

from collections.abc import Iterable


def lines_of(lines: Iterable[str]) -> str:
    """Join lines into one text, replacing each non-printable character with `?`."""
    return "".join(f"{plain(line)}\n" for line in lines)


def plain(text: str) -> str:
    """Replace each non-printable character with `?`."""
    return text if text.isprintable() else "".join(char if char.isprintable() else "?" for char in text)
