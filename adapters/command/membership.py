"""The commands `weave lock`, `unlock` and `revoke`, which control which hosts may be part of the network.

`weave invite` needs the password, and is in `adapters/command/launch/join_commands.py`.
"""

from adapters.command.arguments import Arguments
from adapters.command.common import request_or_fail

KEEP_INVITATION, FORCE, ACKNOWLEDGE = ("--keep-invitation", "--force", "--acknowledge")


def lock(args: list[str]) -> str:
    """Admit new hosts only by invitation; return the list of members. Raises: UsageError, Failure."""
    Arguments("lock", args).expect()
    return request_or_fail("PUT", "/lock")


def unlock(args: list[str]) -> str:
    """Admit every host that has the password again. Raises: UsageError, Failure."""
    Arguments("unlock", args).expect()
    return request_or_fail("DELETE", "/lock")


def revoke(args: list[str]) -> str:
    """Exclude a host permanently, or acknowledge its later changes; return a report. Raises: UsageError, Failure."""
    parsed = Arguments("revoke", args)
    [name] = parsed.expect("<nickname>")
    parsed.refuse_empty()
    parsed.refuse_with(ACKNOWLEDGE, KEEP_INVITATION, FORCE)
    if parsed.has(ACKNOWLEDGE):
        # This has its own route, so that it can never revoke the host.
        return request_or_fail("POST", "/revocations/acknowledgements", [("host", name)])
    form = [("host", name), ("keep-invitation", str(parsed.has(KEEP_INVITATION)).lower())]
    return request_or_fail("POST", "/revocations", [*form, ("force", "true")] if parsed.has(FORCE) else form)
