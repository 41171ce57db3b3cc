"""The commands `weave at` and `weave why`.

They ask the agent. When no agent runs, its program reads the history file for them. The agent knows nothing of a
container that Docker runs off the network, nor of published ports, so `weave why` asks Docker, too.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

from adapters.command import docker_queries
from adapters.command.ps_lines import ps_lines
from adapters.shared.agent_client import NotRunning, PermissionDenied, Refused
from adapters.shared.command_line import AGENT
from adapters.shared.docker.off_network import explain_unattached
from adapters.shared.docker.published_ports import REMEDY, unreachable_ports
from adapters.shared.http_message import RequestError

Ask = Callable[[str, str], str]
ID_PREFIX_MIN = 6


class BadArguments(Exception):
    """The words make no sense."""


class QueryFailed(Exception):
    """There is none; the text says why."""


def at(words: list[str], ask: Ask) -> str:
    """Return the answer to `at TIME status|report|ps|why …`. Raises: BadArguments, QueryFailed."""
    if words[1:2] == ["ago"] or (len(words) > 1 and re.fullmatch(r"\d\d?:\d\d(:\d\d)?", words[1])):
        words = [f"{words[0]} {words[1]}", *words[2:]]
    if len(words) < 2:
        raise BadArguments
    when, what, *rest = words
    if what == "ps":
        argument, containers = "", rest
    elif what == "report" and len(rest) == 2 and rest[0] == "-f":
        argument, containers = rest[1], []
    elif (what == "status" and len(rest) <= 1) or (what == "report" and not rest) or (what == "why" and len(rest) == 1):
        argument, containers = "".join(rest), []
    else:
        raise BadArguments
    query = {"time": when, "what": what, "argument": argument}
    answer = _answer(ask, f"/at?{urlencode(query)}", ("at", when, what, argument))
    return "".join(f"{line}\n" for line in ps_lines(answer, containers)) if what == "ps" else answer


def why(words: list[str], ask: Ask) -> str:
    """Return the answer to `why [--json] ADDRESS|NAME|PEER|CONTAINER`. Raises: BadArguments, QueryFailed."""
    is_json = "--json" in words
    rest = [word for word in words if word != "--json"]
    if len(rest) != 1 or rest[0].startswith("-"):
        raise BadArguments
    what = rest[0]
    line = _why_in_docker(what, ask)
    if not line:
        return _why(what, ask, is_json=is_json)
    # The word may also be the name of a host, or of a container elsewhere.
    found = json.loads(_why(what, ask, is_json=True))
    is_known = found["kind"] != "unknown"
    if not is_json:
        return f"{_why(what, ask, is_json=False) if is_known else ''}{line}\n"
    if is_known:
        found["steps"].append({"text": line, "at_ms": None, "depth": 0, "fact": None})
    else:
        found.update(kind="container", headline=line, steps=[])
    return json.dumps(found, indent=4) + "\n"


def why_unattached(word: str, ask: Ask) -> str:
    """Return why Docker runs a container off the network, and what to type; empty if there is no such container."""
    container, attached = _docker_container(word, ask)
    return _off_network_text(container, attached) if container else ""


def _why_in_docker(word: str, ask: Ask) -> str:
    """Return the problems of a Docker container that the agent cannot see; empty if there are none."""
    container, attached = _docker_container(word, ask)
    if not container:
        return ""
    ports = unreachable_ports(container, attached.get(container["Id"], ()))
    return _off_network_text(container, attached) or "\n".join(
        f"The {port}. To change that, {REMEDY}" for port in ports
    )


def _off_network_text(container: Mapping[str, Any], attached: Collection[str]) -> str:
    off = explain_unattached(container, attached)
    if off is None:
        return ""
    return f"Docker's container {off.name} is not on the network: {off.why}. To change that, {off.remedy}"


def _docker_container(word: str, ask: Ask) -> tuple[Mapping[str, Any], dict[str, list[str]]]:
    """Return Docker's description of a container, and the addresses of all attached ones; both empty if it is none."""
    if docker_queries.is_stopped(docker_queries.address(os.environ)):
        return {}, {}
    try:
        container = docker_queries.inspect(word, docker_queries.NAMES_TIMEOUT_S)
        attached = {fields[0]: fields[2:] for fields in map(str.split, ask("GET", "/ps").splitlines()) if fields}
    except RequestError:
        # Most words name no container, and many hosts have no Docker.
        return {}, {}
    # Docker takes even `db` for the beginning of an id.
    is_meant = f"/{word}" == container.get("Name") or len(word) >= ID_PREFIX_MIN
    return (container, attached) if is_meant else ({}, {})


VERBS: dict[str, Callable[[list[str], Ask], str]] = {"at": at, "why": why}


def _why(what: str, ask: Ask, *, is_json: bool) -> str:
    query = {"what": what, "format": "json" if is_json else ""}
    return _answer(ask, f"/why?{urlencode(query)}", ("why", what, *(["json"] if is_json else [])))


def _answer(ask: Ask, path: str, words: Sequence[str]) -> str:
    """Return the agent's answer; without an agent, that of its program to these words. Raises: QueryFailed."""
    try:
        return ask("GET", path)
    except (Refused, PermissionDenied) as error:
        raise QueryFailed(str(error)) from None
    except NotRunning:
        done = subprocess.run((sys.executable, "-P", "-m", AGENT, *words), capture_output=True, encoding="utf-8")
    if done.returncode:
        raise QueryFailed(done.stderr.removesuffix("\n"))
    return done.stdout
