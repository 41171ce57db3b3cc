"""Reads and edits the arguments of `weave launch` as a list of named options. All functions are pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from adapters.shared.options.docker_proxy import normalised
from adapters.shared.options.go_flags import FALSE
from adapters.shared.options.settings import split_peers, value_options

RESUME, CONTAINER, NO_RESTART, DATA_DIR = "--resume", "--container", "--no-restart", "--data-dir"
ALIASES = {"--iprange": "--ipalloc-range"}
VARIABLES = {
    "WEAVE_PORT": "--port",
    "WEAVE_MTU": "--mtu",
    "WEAVE_NO_FASTDP": "--no-fastdp",
    "WEAVE_HTTP_ADDR": "--http-addr",
    "WEAVE_STATUS_ADDR": "--status-addr",
    "WEAVE_DATA_DIR": DATA_DIR,
    "DOCKER_BRIDGE": "--docker-bridge",
}
"""The environment variables that are equivalent to options."""
EMPTY_DISABLES = ("WEAVE_HTTP_ADDR", "WEAVE_STATUS_ADDR")
"""Any other of these variables has no effect if it is empty."""


class Option(NamedTuple):
    """One option of a command line."""

    name: str
    """With its dashes, as `weave launch --help` spells it."""
    words: tuple[str, ...]
    """As it was typed, with its value."""

    @property
    def value(self) -> str:
        """Empty for a flag without one."""
        return self.words[1] if self.words[1:] else self.words[0].partition("=")[2]

    @property
    def is_off(self) -> bool:
        """Whether it is a flag with the value `false`."""
        return self.name not in value_options() and self.value in FALSE


def options_in(args: Sequence[str]) -> list[Option]:
    """Return the options among launch arguments, in order."""
    options, remaining = [], iter(split_peers(args)[0])
    for arg in remaining:
        name = name_of(arg)
        has_next = name in value_options() and arg.lstrip("-") in _spellings(name) and normalised([arg]) == [arg]
        options.append(Option(name, (arg, *islice(remaining, int(has_next)))))
    return options


def name_of(arg: str) -> str:
    """Return the name of an option in any spelling, with or without dashes and a value."""
    bare = arg.partition("=")[0].lstrip("-")
    return "-H" if bare.startswith("H") else ALIASES.get(f"--{bare}", f"--{bare}")


def words_of(options: Iterable[Option]) -> list[str]:
    """Return options as arguments."""
    return [word for option in options for word in option.words]


def has_flag(args: Sequence[str], name: str) -> bool:
    """Return whether the arguments turn a flag on."""
    return any(option.name == name and not option.is_off for option in options_in(args))


def without(args: Sequence[str], names: Collection[str]) -> list[str]:
    """Return the options among the arguments, except those with these names."""
    return words_of(option for option in options_in(args) if option.name not in names)


def in_effect(args: Sequence[str], variables: Mapping[str, str]) -> list[Option]:
    """Return the options that arguments and variables set. An argument overrides its variable."""
    options = options_in(args)
    names = {option.name for option in options}
    for variable, name in VARIABLES.items():
        value = variables.get(variable)
        if name not in names and (value or (value is not None and variable in EMPTY_DISABLES)):
            options.append(Option(name, (f"{name}={value}" if name in value_options() else name,)))
    return [option for option in options if option.name != RESUME and not option.is_off]


def _spellings(name: str) -> list[str]:
    return [spelling.lstrip("-") for spelling in (name, *(alias for alias in ALIASES if ALIASES[alias] == name))]
