"""Rewrites the arguments of `weave launch` from Go's flag syntax, which Weave Net uses, into argparse's syntax.

Go's syntax allows a single dash and `--flag=false`. Weave Net options for features that weavenet lacks are rejected
with a reason and an alternative, unless they turn the feature off. This module uses only the standard library.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from difflib import get_close_matches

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
SIMILAR = 0.6
"""The minimum similarity for suggesting an option, which is difflib's default."""


class RefusedOption(Exception):
    """An option is not supported; the message explains why and what to do."""


def normalised(args: Sequence[str], flags: Collection[str], values: Collection[str]) -> list[str]:
    """Convert a command line for argparse. `flags` and `values` are the supported options, with their dashes.

    `--no-dns=true` becomes `--no-dns`, `--no-dns=false` is removed, and `-nickname` becomes `--nickname`.
    Raises: RefusedOption.
    """
    return list(_normalised(iter(args), flags, values))


def closest(arg: str, known: Collection[str]) -> str:
    """Return the known option that is most similar to a wrong one; empty if none is similar."""
    return next(iter(get_close_matches(arg, sorted(known), 1, SIMILAR)), "")


def _normalised(args: Iterator[str], flags: Collection[str], values: Collection[str]) -> Iterator[str]:
    for arg in args:
        if arg == "--":
            yield arg
            yield from args
            return
        name, equals, value = arg.partition("=")
        if len(name) > 2 and name[0] == "-" != name[1] and (name in flags or f"-{name}" in (*flags, *values)):
            name = name if name in flags else f"-{name}"
        bare = name.removeprefix("--")
        if name in values:
            yield f"{name}{equals}{value}"
            following = None if equals else next(args, None)
            if following is not None:
                # The next argument is this option's value, even if it looks like an option.
                yield following
        elif name in flags:
            yield from _flag(name, equals, value)
        elif name.startswith("--") and bare in REFUSED_FLAGS:
            if list(_flag(name, equals, value)):
                raise RefusedOption(f"{name}: {REFUSED_FLAGS[bare]}")
        elif name.startswith("--") and bare in REFUSED_VALUES:
            if value if equals else next(args, ""):
                raise RefusedOption(f"{name}: {REFUSED_VALUES[bare]}")
        else:
            yield arg


def _flag(name: str, equals: str, value: str) -> Iterator[str]:
    """Yield the flag if it is switched on. Raises: RefusedOption."""
    if equals and value not in (*TRUE, *FALSE):
        raise RefusedOption(f"{name}={value}: must be true or false")
    if value not in FALSE:
        yield name
