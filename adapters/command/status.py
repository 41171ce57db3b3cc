"""The read-only commands `weave version`, `status`, `report`, `ps`, `at` and `why`.

`at` shows a past state, and `why` explains how a state arose. Each command queries the agent and returns the text to
print. Human-readable output shows container names instead of IDs.
"""

import json
from collections.abc import Callable
from typing import Any

from adapters.command.arguments import Arguments, suggestion
from adapters.command.common import (
    UsageError,
    control_socket,
    docker_endpoints,
    docker_id,
    request_or_fail,
    send_request_raw,
)
from adapters.command.container_names import SHORT_SIZE, container_names, with_names, workload_names
from adapters.shared.agent_client import AgentError, RouteNotFound, fetch_version
from adapters.shared.command_line import Failure, is_terminal
from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.http_message import quoted
from core.defaults import SHORT_ID_SIZE
from core.version import VERSION
lazy from adapters.command import history
lazy from adapters.command.policy import may_reach
lazy from adapters.command.ps_lines import ps_lines, with_containers
lazy from adapters.command.status_summaries import status_summary
lazy from adapters.command.status_verdict import status_with_verdict


def version(args: list[str]) -> str:
    """Return the version of this command, and of the agent if it responds. Raises: UsageError."""
    Arguments("version", args).expect()
    try:
        agent = fetch_version(control_socket())
    except AgentError:
        agent = VERSION
    return f"weave script {VERSION}\nweave {agent}\n"


def status(args: list[str]) -> str:
    """Return the status, between blank lines, or one part of it; with `--json` as JSON. Raises: UsageError, Failure."""
    parsed = Arguments("status", args)
    is_json, args = parsed.has("--json"), parsed.expect(optional=1)
    if is_json:
        return _status_json("".join(args))
    if not args:
        if not is_terminal():
            return with_names(f"\n{request_or_fail('GET', '/status')}\n")
        return with_names(status_with_verdict())
    try:
        text = with_names(send_request_raw("GET", f"/status/{quoted(args[0])}"))
    except RouteNotFound as error:
        raise _unknown_part(args[0]) from error
    except AgentError as error:
        raise Failure(str(error)) from error
    if not is_terminal():
        return text
    return status_summary(args[0], text)


def report(args: list[str]) -> str:
    """Return the full report as JSON, or formatted with a Go template. Raises: UsageError, Failure."""
    parsed = Arguments("report", args)
    parsed.expect()
    template = parsed.value("-f")
    return request_or_fail("GET", "/report" if template is None else f"/report?format={quoted(template)}")


def ps(args: list[str]) -> str:
    """Return a line for each interface on the network, or for those of some containers. Raises: UsageError, Failure."""
    lines, names = _attached(args)
    if is_terminal() and any(line.find(" ") == SHORT_SIZE and line[:SHORT_SIZE].isalnum() for line in lines):
        names_by_id = {key[:SHORT_SIZE]: name for key, name in container_names().items() if name not in names.values()}
        lines = [f"{line}  {names_by_id.get(line.partition(' ')[0], '')}".rstrip() for line in lines]
    parts = (line.partition(" ") for line in lines)
    return "".join(f"{names.get(name, name)}{space}{rest}\n" for name, space, rest in parts)


def _attached(args: list[str]) -> tuple[list[str], dict[str, str]]:
    """Return the lines of `ps`, and the pod names by the identifier in each line.

    Requested containers are shown under the name that was passed. Raises: UsageError, Failure.
    """
    text = with_containers(request_or_fail("GET", "/ps"), docker_endpoints)
    pods = _pods_in(text, args)
    containers = {name: container for container, name in pods.items()}
    lines = list(ps_lines(text, args, lambda arg: containers.get(arg) or docker_id(arg)))
    shown = {
        container[:SHORT_ID_SIZE] if DOCKER_ID.fullmatch(container) else container: pods[container]
        for container in pods
    }
    return lines, {} if args else shown


def _pods_in(text: str, args: list[str]) -> dict[str, str]:
    """Return the names of the pods in the output of `/ps`. The agent is queried only if there may be any."""
    local_ids = {line.partition(" ")[0]: None for line in text.splitlines()}
    if not any(DOCKER_ID.fullmatch(container) for container in local_ids) and not any("/" in arg for arg in args):
        return {}
    return {container: name for container, name in workload_names().items() if container in local_ids}


def at(args: list[str]) -> str:
    """Return the output that another command would have had at a time. Raises: UsageError, Failure."""
    return _query_history("at", args)


def why(args: list[str]) -> str:
    """Explain an object's history, or the policy verdict between two containers. Raises: UsageError, Failure."""
    parsed = Arguments("why", args)
    if len(parsed.expect(optional=2)) == 2:
        if parsed.has("--json"):
            raise parsed.error("--json is not available for a connection")
        return may_reach(*parsed.operands)
    return _query_history("why", args)


def _status_json(part: str) -> str:
    """Return the whole report, or the section that belongs to one part of the status. Raises: UsageError, Failure."""
    if part and part not in _PARTS:
        raise _unknown_part(part)
    report = json.loads(request_or_fail("GET", "/report"))
    return json.dumps(_PARTS[part](report) if part else report, indent=4) + "\n"


def _unknown_part(part: str) -> UsageError:
    return UsageError(f"Invalid 'weave status' sub-command: {part}{suggestion(part, _PARTS)}")


def _ipam_json(report: dict[str, Any]) -> dict[str, Any]:
    section = report["Weavenet"]
    return {
        **report.get("IPAM", {}),
        "Ranges": section["Ranges"],
        "Idle": section["Idle"],
        "Waiting": section["PendingReasons"],
    }


# Any: arbitrary JSON.
_PARTS: dict[str, Callable[[dict[str, Any]], Any]] = {
    "targets": lambda report: report["Router"]["Targets"],
    "connections": lambda report: report["Router"]["Connections"],
    "peers": lambda report: report["Router"]["Peers"],
    "dns": lambda report: report.get("DNS", {}).get("Entries", []),
    "ipam": _ipam_json,
    "services": lambda report: report["Weavenet"]["Services"],
}
"""Extracts each status section from the report."""


def _ps(args: list[str]) -> str:
    """Return the lines of `ps`, or with `--json` an object for each. Raises: UsageError, Failure."""
    parsed = Arguments("ps", args)
    if not parsed.has("--json"):
        return ps(parsed.operands)
    lines, names = _attached(parsed.operands)
    fields = (line.split() for line in lines if not line.startswith("#"))
    entries = [
        {"Container": name, "MAC": mac, "Addresses": cidrs, **({"Workload": names[name]} if name in names else {})}
        for name, mac, *cidrs in fields
    ]
    return json.dumps(entries, indent=4) + "\n"


def _query_history(verb: str, args: list[str]) -> str:
    try:
        answer = history.VERBS[verb](args, send_request_raw)
    except history.QueryFailed as error:
        raise Failure(str(error)) from error
    is_human_readable = "--json" not in args and not (verb == "at" and {"report", "ps"} & set(args))
    return with_names(answer) if is_human_readable else answer
