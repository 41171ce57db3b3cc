"""The commands `weave lock`, `unlock` and `revoke`, which control which hosts may be part of the network.

`weave invite` needs the password, and is in `adapters/command/launch/join_commands.py`.
"""

from __future__ import annotations

from collections.abc import Callable

from adapters.command.common import UsageError, expect_no_args, request_or_fail

KEEP_INVITATION, FORCE, ACKNOWLEDGE = REVOKE_OPTIONS = ("--keep-invitation", "--force", "--acknowledge")


def lock(args: list[str]) -> str:
    """Admit new hosts only by invitation; return the list of members. Raises: UsageError, Failure."""
    expect_no_args(args)
    return request_or_fail("PUT", "/lock")


def unlock(args: list[str]) -> str:
    """Admit every host that has the password again. Raises: UsageError, Failure."""
    expect_no_args(args)
    return request_or_fail("DELETE", "/lock")


def revoke(args: list[str]) -> str:
    """Exclude a host permanently, or acknowledge its later changes; return a report. Raises: UsageError, Failure."""
    names = [arg for arg in args if arg not in REVOKE_OPTIONS]
    if len(names) != 1 or not names[0] or names[0].startswith("-"):
        raise UsageError
    if ACKNOWLEDGE in args:
        if KEEP_INVITATION in args or FORCE in args:
            raise UsageError
        # This has its own route, because an older agent would ignore a parameter, and revoke the host.
        return request_or_fail("POST", "/revocations/acknowledgements", [("host", names[0])])
    form = [("host", names[0]), ("keep-invitation", str(KEEP_INVITATION in args).lower())]
    return request_or_fail("POST", "/revocations", [*form, ("force", "true")] if FORCE in args else form)


VERBS: dict[str, Callable[[list[str]], str]] = {"lock": lock, "unlock": unlock, "revoke": revoke}
