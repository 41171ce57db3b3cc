"""Keeps the options that earlier releases lack out of the arguments that are saved, so that a downgrade still starts.

An agent refuses an unknown option, but ignores an unknown variable. Such options are therefore saved in a variable, and
have no effect while the host runs a version that does not read it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from adapters.shared.options.go_flags import LaunchArguments, name_of

VARIABLE = "WEAVE_NEWER_OPTIONS"
TAKES_VALUE = {"ephemeral": False, "network-range": True, "plugin-dns": True, "share-labels": True}
"""Every option that version 0.6.0 lacks."""


def split(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the arguments that earlier releases know, and the other options, each as one word."""
    older, newer = list[str](), list[str]()
    with_value = [f"--{name}" for name, takes_value in TAKES_VALUE.items() if takes_value]
    for argument in LaunchArguments.parse(args, with_value).items:
        if argument.name.removeprefix("--") in TAKES_VALUE:
            newer.append("=".join(argument.words))
        else:
            older += argument.words
    return older, newer


def known(options: Iterable[str]) -> list[str]:
    """Return the options that are newer, but not from a later version than this one."""
    return [option for option in options if option.startswith("-") and name_of(option)[2:] in TAKES_VALUE]
