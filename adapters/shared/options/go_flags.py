"""Reads the arguments of `weave launch` in Go's flag syntax, which Weave Net uses, into one typed value.

Go's syntax allows a single dash and `--flag=false`. This is the only module that knows the spellings; all others ask
`LaunchArguments` by an option's name. Weave Net options for features that weavenet lacks are rejected with a reason and
an alternative, unless they turn the feature off. This module uses only the standard library.
"""

from collections.abc import Collection, Iterable, Iterator
from difflib import get_close_matches
from itertools import islice
from typing import NamedTuple

TRUE, FALSE = ("1", "t", "T", "true", "TRUE", "True"), ("0", "f", "F", "false", "FALSE", "False")
"""The values that Go's strconv.ParseBool accepts."""
CLOUD = "Weave Cloud has been shut down: list the peers, or add them later with 'weave connect'"
SWITCH = "weavenet uses a Linux bridge, VXLAN and eBPF instead of Open vSwitch: remove this option"
CONTAINER = "the agent accesses the host's files directly: remove this option"
POLICY = "the agent enforces network policies itself: remove this option, and do not run weave-npc"
MANAGED = "the Docker managed plugin is installed separately: remove this option"
REFUSED_FLAGS = {
    "awsvpc": "AWS VPC mode is not supported: remove this option; the overlay also works inside a VPC",
    "expect-npc": POLICY,
    "no-bridged-fastdp": SWITCH,
    "pkt-debug": "packet logging is not supported: use 'tcpdump -i weave', and see /metrics for drops",
    "plugin-v2": MANAGED,
    "plugin-v2-multicast": MANAGED,
    "print-peer-name": "use this instead: weave report -f '{{.Router.Name}}'",
    "version": "use 'weave version'",
}
"""Refused options without a value, and what to do instead."""
REFUSED_VALUES = {
    "advertise-address": CLOUD,
    "bufsz": "weavenet has no packet capture buffer: remove this option",
    "datapath": SWITCH,
    "db-prefix": "use --data-dir to set the directory of the journal",
    "host-root": CONTAINER,
    "min-protocol-version": "weavenet does not speak Weave Net's protocol: remove this option",
    "peer-discovery-url": CLOUD,
    "proc-path": CONTAINER,
    "profile": "built-in profiling is not supported: use a profiler such as py-spy",
    "token": CLOUD,
}
"""Refused options with a value, and what to do instead."""
ALIASES = {"--iprange": "--ipalloc-range"}
TRUE_IF_BARE = ("--proxy", "-proxy", "--plugin")
"""Spellings that mean `true` without a value, and so do not consume the next argument."""
END_OF_OPTIONS = "--"
SIMILAR = 0.6
"""The minimum similarity for suggesting an option, which is difflib's default."""


class RefusedOption(Exception):
    """An option is not supported; the message explains why and what to do."""


class Argument(NamedTuple):
    """One option with its value, or one peer."""

    name: str
    """With its dashes, as `weave launch --help` spells it; empty for a peer."""
    words: tuple[str, ...]
    """As it was typed."""
    takes_value: bool = False

    @property
    def value(self) -> str:
        """Empty for a flag without one."""
        if self.name == "-H" and not self.words[1:]:
            return self.words[0][2:].removeprefix("=")
        return self.words[1] if self.words[1:] else self.words[0].partition("=")[2]

    @property
    def lacks_value(self) -> bool:
        """Whether it is the last argument, and its value is missing."""
        return self.takes_value and not self.words[1:] and _consumes_next(self.words[0])

    @property
    def is_off(self) -> bool:
        """Whether it is a flag with the value `false`."""
        return not self.takes_value and self.value in FALSE


class LaunchArguments:
    """The options and peers of a launch, in order. It is immutable, and keeps their spelling."""

    def __init__(self, items: Iterable[Argument] = ()) -> None:
        self.items = tuple(items)

    @classmethod
    def parse(cls, words: Iterable[str], value_options: Collection[str]) -> LaunchArguments:
        """Read a command line, in which only `value_options` take the next word as their value. Nothing is refused."""
        return cls(_arguments(iter(words), value_options))

    @property
    def words(self) -> list[str]:
        """The command line, to save or execute."""
        return words_of(self.items)

    @property
    def options(self) -> list[Argument]:
        """All arguments except the peers."""
        return [item for item in self.items if item.name not in ("", END_OF_OPTIONS)]

    @property
    def peers(self) -> list[str]:
        """The arguments that are not options."""
        return [item.words[0] for item in self.items if not item.name]

    def has(self, name: str) -> bool:
        """Return whether an option is present, with any value."""
        return any(item.name == name for item in self.items)

    def is_on(self, *flags: str) -> bool:
        """Return whether any of these flags is turned on."""
        return any(item.name in flags and not item.is_off for item in self.items)

    def values(self, name: str) -> list[str]:
        """Return all values of an option."""
        return [item.value for item in self.items if item.name == name]

    def value(self, name: str) -> str | None:
        """Return the last value of an option, which is the one that counts; None if it is not set."""
        return next(reversed(self.values(name)), None)

    def without(self, *names: str) -> LaunchArguments:
        """Return the arguments except the options with these names."""
        return LaunchArguments(item for item in self.items if item.name not in names)

    def with_defaults(self, defaults: Iterable[Argument]) -> LaunchArguments:
        """Prepend options, except those that these arguments set."""
        return LaunchArguments((*(option for option in defaults if not self.has(option.name)), *self.items))

    def with_last(self, option: Argument) -> LaunchArguments:
        """Add an option after the others, so that it overrides them."""
        end = next((index for index, item in enumerate(self.items) if item.name == END_OF_OPTIONS), len(self.items))
        return LaunchArguments((*self.items[:end], option, *self.items[end:]))


def words_of(arguments: Iterable[Argument]) -> list[str]:
    """Return arguments as a command line."""
    return [word for argument in arguments for word in argument.words]


def name_of(word: str) -> str:
    """Return the name of an option in any spelling, with or without dashes and a value."""
    bare = word.partition("=")[0].removeprefix("-")
    name = "-H" if bare.startswith("H") else f"--{bare.removeprefix('-')}"
    return ALIASES.get(name, name)


def for_argparse(arguments: LaunchArguments, flags: Collection[str]) -> list[str]:
    """Return the command line in argparse's syntax. `flags` are the supported options without a value.

    `--no-dns=true` becomes `--no-dns`, `--no-dns=false` is removed, and `-nickname` becomes `--nickname`.
    Raises: RefusedOption.
    """
    return [word for argument in arguments.items for word in _for_argparse(argument, flags)]


def closest(arg: str, known: Collection[str]) -> str:
    """Return the known option that is most similar to a wrong one; empty if none is similar."""
    return next(iter(get_close_matches(arg, sorted(known), 1, SIMILAR)), "")


def _arguments(words: Iterator[str], value_options: Collection[str]) -> Iterator[Argument]:
    for word in words:
        if word == END_OF_OPTIONS:
            yield Argument(END_OF_OPTIONS, (word,))
            yield from (Argument("", (peer,)) for peer in words)
        elif not word.startswith("-") or word == "-":
            yield Argument("", (word,))
        else:
            name = name_of(word)
            takes_value = name in value_options
            # The next word is this option's value, even if it looks like an option.
            yield Argument(name, (word, *islice(words, int(takes_value and _consumes_next(word)))), takes_value)


def _consumes_next(word: str) -> bool:
    return "=" not in word and word not in TRUE_IF_BARE and (word == "-H" or not word.startswith("-H"))


def _for_argparse(argument: Argument, flags: Collection[str]) -> tuple[str, ...]:
    name, (first, *rest) = argument.name, argument.words
    bare = name.removeprefix("--")
    if bare in REFUSED_VALUES:
        if argument.value:
            raise RefusedOption(f"{name}: {REFUSED_VALUES[bare]}")
        return ()
    if name in flags or bare in REFUSED_FLAGS:
        if "=" in first and argument.value not in (*TRUE, *FALSE):
            raise RefusedOption(f"{name}={argument.value}: must be true or false")
        if bare in REFUSED_FLAGS and not argument.is_off:
            raise RefusedOption(f"{name}: {REFUSED_FLAGS[bare]}")
        return () if argument.is_off else (name,)
    if not argument.takes_value:
        return argument.words
    if first in TRUE_IF_BARE:
        return (f"{name}=true",)
    return (name, *rest) if _consumes_next(first) else (f"{name}={argument.value}",)
