"""The commands `weave prime`, `connect`, `forget` and `rmpeer`, which manage this host's peers."""

from __future__ import annotations

import sys
from collections.abc import Callable

from adapters.command.common import UsageError, expect_no_args, request_or_fail
from adapters.shared.http_message import quoted


def prime(args: list[str]) -> str:
    """Wait until this host can allocate addresses. Raises: UsageError, Failure."""
    expect_no_args(args)
    request_or_fail("GET", "/ring")
    return ""


def connect(args: list[str]) -> str:
    """Add connection targets, or replace them all with `--replace`. Raises: UsageError, Failure."""
    replace = args[:1] == ["--replace"]
    peers = args[1:] if replace else args
    if not args or any(peer.startswith("-") for peer in peers):
        raise UsageError
    form = [("peer", peer) for peer in peers]
    request_or_fail("POST", "/connect", [*form, ("replace", "true")] if replace else form)
    return ""


def forget(args: list[str]) -> str:
    """Remove connection targets. Existing connections stay open. Raises: UsageError, Failure."""
    if not args or any(arg.startswith("-") for arg in args):
        raise UsageError
    request_or_fail("POST", "/forget", [("peer", peer) for peer in args])
    return ""


def rmpeer(args: list[str]) -> str:
    """Reclaim the address ranges of dead peers; return a line for each. Raises: UsageError, Failure."""
    force = "--force" in args
    names = [arg for arg in args if arg != "--force"]
    if not names or any(not name or name.startswith("-") for name in names):
        raise UsageError
    also = "".join(f"&also={quoted(name)}" for name in names[1:])
    if sys.stderr is not None and sys.stderr.isatty():
        print("contacting all peers that may own part of the address ranges ...", file=sys.stderr)
    output = request_or_fail("DELETE", f"/peer/{quoted(names[0])}?force={str(force).lower()}{also}").rstrip("\n")
    return f"{output}\n"


VERBS: dict[str, Callable[[list[str]], str]] = {
    "prime": prime,
    "connect": connect,
    "forget": forget,
    "rmpeer": rmpeer,
}
