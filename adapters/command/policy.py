"""The command `weave policy`: says who may talk to whom, in the form of Kubernetes' network policies."""

from __future__ import annotations

import getpass
import json
import os
import sys
import time
from collections.abc import Callable

from adapters.command.common import UsageError, expect_no_args, request_or_fail
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted

IN_FORCE_S, POLL_S = 8.0, 0.25
"""How long a person at a terminal waits for the hosts. Each reports two seconds after a change."""


def policy(words: list[str]) -> str:
    """Do what the first word says. Raises: Misuse, Failure."""
    if not words or words[0] not in _ACTIONS:
        raise UsageError
    return _ACTIONS[words[0]](words[1:])


def may_reach(source: str, target: str) -> str:
    """Return whether a container may reach `CONTAINER:PORT`, and which policies say so. Raises: Misuse, Failure."""
    host, colon, port = target.rpartition(":")
    if not colon or not host or not port[:1].isdigit():
        raise UsageError("weave why: the second container needs a port, such as db:5432")
    return request_or_fail("GET", f"/policies/why?from={quoted(source)}&to={quoted(host)}&port={quoted(port)}")


VERBS: dict[str, Callable[[list[str]], str]] = {"policy": policy}


def _apply(words: list[str]) -> str:
    from adapters.command.policy_file import documents

    if not words or any(word.startswith("-") and word != "-" for word in words):
        raise UsageError
    found = [document for path in words for document in documents(path)]
    if not found:
        raise Failure(f"there is no policy in {', '.join(words)}")
    form = [("document", json.dumps(document, separators=(",", ":"))) for document in found]
    request_or_fail("POST", "/policies", [*form, ("author", _author())])
    return _in_force() if sys.stdout is not None and sys.stdout.isatty() else ""


def _ls(words: list[str]) -> str:
    if words not in ([], ["--json"]):
        raise UsageError
    return request_or_fail("GET", "/policies?format=json" if words else "/policies")


def _rm(words: list[str]) -> str:
    if not words or any(word.startswith("-") for word in words):
        raise UsageError
    request_or_fail("POST", "/policies/remove", [*(("name", word) for word in words), ("author", _author())])
    return ""


def _drops(words: list[str]) -> str:
    expect_no_args(words)
    return request_or_fail("GET", "/policies/drops")


_ACTIONS: dict[str, Callable[[list[str]], str]] = {"apply": _apply, "ls": _ls, "rm": _rm, "drops": _drops}


def _author() -> str:
    """Return who is at the keyboard, also behind sudo."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid())


def _in_force() -> str:
    """Wait a little until all hosts enforce the policies, and say how many do. Raises: Failure."""
    until_s = time.monotonic() + IN_FORCE_S
    while found := json.loads(_ls(["--json"])):
        enforcing, hosts = found[0]["Enforcing"], found[0]["Hosts"]
        text = f"enforced on {enforcing} of {hosts} hosts"
        if enforcing == hosts:
            return f"{text}\n"
        if time.monotonic() >= until_s:
            return f"{text} so far; see 'weave policy ls' here and on the others\n"
        time.sleep(POLL_S)
    # There are only labels of namespaces.
    return ""
