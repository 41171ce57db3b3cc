"""Compares the versions that other hosts report."""

import re


def version_numbers(version: str) -> tuple[int, ...]:
    """Return up to three numbers by which versions sort; none for a text without digits."""
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)[:3]))
