"""The commands `weave version`, `status`, `report`, `ps`, `at` and `why`. They change nothing.

They ask the agent and return the text to print, with container names where people read it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from adapters.command.common import (
    UsageError,
    ask_raw,
    control_socket,
    docker_endpoints,
    docker_id,
    expect_no_args,
    request_or_fail,
)
from adapters.command.container_names import SHORT_SIZE, container_names, with_names
from adapters.shared.agent_client import AgentError, RouteNotFound, fetch_version
from adapters.shared.command_line import Failure, is_terminal
from adapters.shared.http_message import quoted


def version(words: list[str]) -> str:
    """Return the version of this command, and of the agent if one answers. Raises: Misuse."""
    expect_no_args(words)
    from core.version import VERSION

    try:
        agent = fetch_version(control_socket())
    except AgentError:
        agent = VERSION
    return f"weave script {VERSION}\nweave {agent}\n"


def status(words: list[str]) -> str:
    """Return the status, between blank lines, or one part of it; with `--json` as JSON. Raises: Misuse, Failure."""
    is_json, words = "--json" in words, [word for word in words if word != "--json"]
    if len(words) > 1:
        raise UsageError
    if is_json:
        return _status_json("".join(words))
    if not words:
        return with_names(f"\n{request_or_fail('GET', '/status')}\n")
    try:
        text = with_names(ask_raw("GET", f"/status/{quoted(words[0])}"))
    except RouteNotFound as error:
        raise UsageError(f"Invalid 'weave status' sub-command: {words[0]}") from error
    except AgentError as error:
        raise Failure(str(error)) from error
    if not is_terminal():
        return text
    from adapters.command.summaries import status_summary

    return status_summary(words[0], text)


def report(words: list[str]) -> str:
    """Return everything as JSON, or in the form of a template. Raises: Misuse, Failure."""
    if not words:
        return request_or_fail("GET", "/report")
    if len(words) != 2 or words[0] != "-f":
        raise UsageError
    return request_or_fail("GET", f"/report?format={quoted(words[1])}")


def ps(words: list[str]) -> str:
    """Return a line for each interface on the network, or for those of some containers. Raises: Misuse, Failure."""
    lines, names = _attached(words)
    if is_terminal() and any(line.find(" ") == SHORT_SIZE and line[:SHORT_SIZE].isalnum() for line in lines):
        called = {key[:SHORT_SIZE]: name for key, name in container_names().items() if name not in names.values()}
        lines = [f"{line}  {called.get(line.partition(' ')[0], '')}".rstrip() for line in lines]
    parts = (line.partition(" ") for line in lines)
    return "".join(f"{names.get(name, name)}{space}{rest}\n" for name, space, rest in parts)


def _attached(words: list[str]) -> tuple[list[str], dict[str, str]]:
    """Return the lines of `ps`, and the names of the pods among them, by what stands in their lines.

    Containers that were asked for are called as they were. Raises: Misuse, Failure.
    """
    if any(word.startswith("-") for word in words):
        raise UsageError
    from adapters.command.ps_lines import ps_lines, with_containers
    from adapters.shared.container_ids import DOCKER_ID, SHORT_ID_SIZE

    text = with_containers(request_or_fail("GET", "/ps"), docker_endpoints)
    pods = _pods_in(text, words)
    containers = {name: container for container, name in pods.items()}
    lines = list(ps_lines(text, words, lambda word: containers.get(word) or docker_id(word)))
    shown = {
        container[:SHORT_ID_SIZE] if DOCKER_ID.fullmatch(container) else container: pods[container]
        for container in pods
    }
    return lines, {} if words else shown


def _pods_in(text: str, words: list[str]) -> dict[str, str]:
    """Return the names of the pods among the containers of a text; the agent is asked only if there may be any."""
    from adapters.shared.container_ids import DOCKER_ID

    here = {line.partition(" ")[0]: None for line in text.splitlines()}
    if not any(DOCKER_ID.fullmatch(container) for container in here) and not any("/" in word for word in words):
        return {}
    from adapters.command.container_names import workload_names

    return {container: name for container, name in workload_names().items() if container in here}


def at(words: list[str]) -> str:
    """Return the output that another command would have had at a time. Raises: Misuse, Failure."""
    return _look_back("at", words)


def why(words: list[str]) -> str:
    """Return the chain of reasons for something, or who lets a container reach another. Raises: Misuse, Failure."""
    if len(words) == 2 and not any(word.startswith("-") for word in words):
        from adapters.command.policy import may_reach

        return may_reach(*words)
    return _look_back("why", words)


def _status_json(part: str) -> str:
    """Return the whole report, or the section that belongs to one part of the status. Raises: Misuse, Failure."""
    if part and part not in _PARTS:
        raise UsageError(f"Invalid 'weave status' sub-command: {part}")
    import json

    report = json.loads(request_or_fail("GET", "/report"))
    return json.dumps(_PARTS[part](report) if part else report, indent=4) + "\n"


def _ipam_json(report: dict[str, Any]) -> dict[str, Any]:
    ours = report["Weavenet"]
    return {**report.get("IPAM", {}), "Ranges": ours["Ranges"], "Idle": ours["Idle"], "Waiting": ours["PendingReasons"]}


# Any: JSON of any kind.
_PARTS: dict[str, Callable[[dict[str, Any]], Any]] = {
    "targets": lambda report: report["Router"]["Targets"],
    "connections": lambda report: report["Router"]["Connections"],
    "peers": lambda report: report["Router"]["Peers"],
    "dns": lambda report: report.get("DNS", {}).get("Entries", []),
    "ipam": _ipam_json,
    "services": lambda report: report["Weavenet"]["Services"],
}
"""Reads from the report what each part of the status shows."""


def _ps(words: list[str]) -> str:
    """Return the lines of `ps`, or with `--json` an object for each. Raises: Misuse, Failure."""
    if "--json" not in words:
        return ps(words)
    import json

    lines, names = _attached([word for word in words if word != "--json"])
    fields = (line.split() for line in lines if not line.startswith("#"))
    found = [
        {"Container": name, "MAC": mac, "Addresses": cidrs, **({"Workload": names[name]} if name in names else {})}
        for name, mac, *cidrs in fields
    ]
    return json.dumps(found, indent=4) + "\n"


VERBS: dict[str, Callable[[list[str]], str]] = {
    "version": version,
    "status": status,
    "report": report,
    "ps": _ps,
    "at": at,
    "why": why,
}


def _look_back(verb: str, words: list[str]) -> str:
    from adapters.command import history

    try:
        answer = history.VERBS[verb](words, ask_raw)
    except history.BadArguments as error:
        raise UsageError from error
    except history.QueryFailed as error:
        raise Failure(str(error)) from error
    is_for_people = "--json" not in words and not (verb == "at" and {"report", "ps"} & set(words))
    return with_names(answer) if is_for_people else answer
