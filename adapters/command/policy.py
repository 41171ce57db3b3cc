"""The command `weave policy`, which manages network policies in the Kubernetes format."""

from __future__ import annotations

import getpass
import json
import os
import re
import sys
import time
from collections.abc import Callable

from adapters.command.arguments import Arguments, subcommand
from adapters.command.common import UsageError, control_socket, request_or_fail, send_request_raw
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, warn
from adapters.shared.http_message import quoted

IN_FORCE_S, POLL_S = 8.0, 0.25
"""How long `apply` waits at a terminal for all hosts to enforce a change. Each reports it after two seconds."""
DROPS_SHOWN = 50
"""The kernel keeps thousands of drops."""


def policy(args: list[str]) -> str:
    """Run the subcommand that the first argument names. Raises: UsageError, Failure."""
    return _ACTIONS[subcommand("policy", args, _ACTIONS)](args[1:])


def may_reach(source: str, target: str) -> str:
    """Return whether a container may reach `CONTAINER:PORT`, and if not, why.

    Raises: UsageError, Failure.
    """
    host, colon, port = target.rpartition(":")
    if not colon or not host or not port[:1].isdigit():
        raise UsageError("weave why: the second container needs a port, such as db:5432")
    try:
        return request_or_fail("GET", f"/policies/why?from={quoted(source)}&to={quoted(host)}&port={quoted(port)}")
    except Failure as error:
        from adapters.command.history import why_unattached

        # Only Docker knows a stopped or unattached container that belongs to no Compose project.
        reasons = (why_unattached(name, send_request_raw) for name in (source, host))
        raise Failure("\n".join((str(error), *filter(None, reasons)))) from error


def _apply(args: list[str]) -> str:
    from adapters.command.policy_file import documents

    paths = Arguments("policy apply", args).expect("<file>", optional=None)
    parsed = [document for path in paths for document in documents(path)]
    if not parsed:
        raise Failure(f"there is no policy in {', '.join(paths)}")
    form = [("document", json.dumps(document, separators=(",", ":"))) for document in parsed]
    unchanged = request_or_fail("POST", "/policies?verbose=true", [*form, ("author", _author())])
    print(unchanged, end="", file=sys.stderr)
    _warn_about_bypasses()
    return _wait_for_enforcement() if sys.stdout is not None and sys.stdout.isatty() else ""


def _ls(args: list[str]) -> str:
    parsed = Arguments("policy ls", args)
    parsed.expect()
    return request_or_fail("GET", "/policies?format=json" if parsed.has("--json") else "/policies")


def _rm(args: list[str]) -> str:
    names = Arguments("policy rm", args).expect("<policy>", optional=None)
    request_or_fail("POST", "/policies/remove", [*(("name", name) for name in names), ("author", _author())])
    return ""


def _drops(args: list[str]) -> str:
    parsed = Arguments("policy drops", args)
    names = parsed.expect(optional=1)
    lines = request_or_fail("GET", "/policies/drops").splitlines(keepends=True)
    if names:
        # A name is a whole word, or either half of NAMESPACE/NAME.
        word = re.compile(rf"[ /]{re.escape(names[0])}(?:[/,; ]|$)")
        lines = [line for line in lines if word.search(line)]
    if parsed.has("--all") or len(lines) <= DROPS_SHOWN:
        return "".join(lines)
    rest = f"{len(lines) - DROPS_SHOWN} older lines are not shown: name a container, namespace or policy, or pass --all"
    return "".join(lines[:DROPS_SHOWN]) + f"{rest}\n"


_ACTIONS: dict[str, Callable[[list[str]], str]] = {"apply": _apply, "ls": _ls, "rm": _rm, "drops": _drops}


def _warn_about_bypasses() -> None:
    """Name the selected containers that have an interface on which policies do not apply."""
    from adapters.shared.docker.findings import fetch_container_findings

    try:
        findings = fetch_container_findings(control_socket())
    except AgentError as error:
        warn(f"the policies are applied, but it is unknown whether containers can bypass them: {error}")
        return
    for finding in findings:
        if finding.what == "policy":
            warn(f"{finding.result}. {finding.advice[0].upper()}{finding.advice[1:]}")


def _author() -> str:
    """Return the name of the invoking user, even under sudo."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid())


def _wait_for_enforcement() -> str:
    """Wait briefly for all hosts to enforce the policies, and report how many do. Raises: Failure."""
    until_s = time.monotonic() + IN_FORCE_S
    while policies := json.loads(_ls(["--json"])):
        enforcing, hosts = policies[0]["Enforcing"], policies[0]["Hosts"]
        text = f"enforced on {enforcing} of {hosts} hosts"
        if enforcing == hosts:
            return f"{text}\n"
        if time.monotonic() >= until_s:
            return f"{text} so far; see 'weave policy ls' here and on the others\n"
        time.sleep(POLL_S)
    # There are no policies, only namespace labels.
    return ""
