"""Keeps the options that earlier releases lack out of the arguments that are saved, so that a downgrade still starts.

An agent refuses an unknown option, but ignores an unknown variable. Such options are therefore saved in a variable, and
have no effect while the host runs a version that does not read it. This module uses only the standard library.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

VARIABLE = "WEAVE_NEWER_OPTIONS"
TAKES_VALUE = {"ephemeral": False, "plugin-dns": True, "share-labels": True}
"""Every option that version 0.6.0 lacks."""


def split(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the arguments that earlier releases know, and the other options, each as one word."""
    older, newer = list[str](), list[str]()
    remaining = iter(args)
    for arg in remaining:
        if not known([arg]):
            older.append(arg)
        elif TAKES_VALUE[_name(arg)] and "=" not in arg:
            newer.append(f"{arg}={next(remaining, '')}")
        else:
            newer.append(arg)
    return older, newer


def known(options: Iterable[str]) -> list[str]:
    """Return the options that are newer, but not from a later version than this one."""
    return [option for option in options if option.startswith("-") and _name(option) in TAKES_VALUE]


def _name(option: str) -> str:
    return option.partition("=")[0].lstrip("-")
