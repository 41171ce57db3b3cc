"""The commands `weave prime`, `connect`, `forget` and `rmpeer`, which concern other hosts."""

from __future__ import annotations

import sys
from collections.abc import Callable

from adapters.command.common import UsageError, expect_no_args, request_or_fail
from adapters.shared.http_message import quoted


def prime(words: list[str]) -> str:
    """Wait until this host may give addresses. Raises: Misuse, Failure."""
    expect_no_args(words)
    request_or_fail("GET", "/ring")
    return ""


def connect(words: list[str]) -> str:
    """Connect to more peers, or to these and no others. Raises: Misuse, Failure."""
    replace = words[:1] == ["--replace"]
    peers = words[1:] if replace else words
    if not words or any(peer.startswith("-") for peer in peers):
        raise UsageError
    form = [("peer", peer) for peer in peers]
    request_or_fail("POST", "/connect", [*form, ("replace", "true")] if replace else form)
    return ""


def forget(words: list[str]) -> str:
    """Connect to these peers no more, once the connections there are have ended. Raises: Misuse, Failure."""
    if not words or any(word.startswith("-") for word in words):
        raise UsageError
    request_or_fail("POST", "/forget", [("peer", peer) for peer in words])
    return ""


def rmpeer(words: list[str]) -> str:
    """Take over the addresses of dead peers; return a line for each. Raises: Misuse, Failure."""
    force = "--force" in words
    names = [word for word in words if word != "--force"]
    if not names or any(not name or name.startswith("-") for name in names):
        raise UsageError
    also = "".join(f"&also={quoted(name)}" for name in names[1:])
    if sys.stderr is not None and sys.stderr.isatty():
        print("contacting all peers that may own part of the address ranges ...", file=sys.stderr)
    found = request_or_fail("DELETE", f"/peer/{quoted(names[0])}?force={str(force).lower()}{also}").rstrip("\n")
    return f"{found}\n"


VERBS: dict[str, Callable[[list[str]], str]] = {
    "prime": prime,
    "connect": connect,
    "forget": forget,
    "rmpeer": rmpeer,
}
