"""The commands `weave prime`, `connect`, `forget` and `rmpeer`, which manage this host's peers."""

import sys

from adapters.command import previews
from adapters.command.arguments import Arguments
from adapters.command.common import request_or_fail
from adapters.shared.command_line import is_terminal, print_stderr
from adapters.shared.http_message import quoted


def prime(args: list[str]) -> str:
    """Wait until this host can allocate addresses. Raises: UsageError, Failure."""
    Arguments("prime", args).expect()
    request_or_fail("GET", "/ring")
    return ""


def connect(args: list[str]) -> str:
    """Add connection targets, or replace them all with `--replace`. Raises: UsageError, Failure."""
    parsed = Arguments("connect", args)
    replace = parsed.has("--replace")
    if replace and args[0] != "--replace":
        raise parsed.error("--replace must come before the peers")
    peers = parsed.operands if replace else parsed.expect("<peer>", optional=None)
    form = [("peer", peer) for peer in peers]
    request_or_fail("POST", "/connect", [*form, ("replace", "true")] if replace else form)
    return ""


def forget(args: list[str]) -> str:
    """Remove connection targets. Existing connections stay open. Raises: UsageError, Failure."""
    peers = Arguments("forget", args).expect("<peer>", optional=None)
    print_stderr(request_or_fail("POST", "/forget?remark=true", [("peer", peer) for peer in peers]).rstrip())
    return ""


def rmpeer(args: list[str]) -> str:
    """Reclaim the address ranges of dead peers; return a line for each. Raises: UsageError, Failure."""
    parsed = Arguments("rmpeer", args)
    force, names = parsed.has("--force"), parsed.expect("<nickname>", optional=None)
    parsed.refuse_empty()
    preview = "/previews/rmpeer?" + "&".join(f"peer={quoted(name)}" for name in names)
    if parsed.has("--dry-run"):
        previews.show_dry_run(preview, is_forced=force)
        return previews.DRY_RUN_DONE
    if is_terminal():
        previews.show_before_change(preview)
    also = "".join(f"&also={quoted(name)}" for name in names[1:])
    if sys.stderr is not None and sys.stderr.isatty():
        print("contacting all peers that may own part of the address ranges ...", file=sys.stderr)
    output = request_or_fail("DELETE", f"/peer/{quoted(names[0])}?force={str(force).lower()}{also}").rstrip("\n")
    return f"{output}\n"
