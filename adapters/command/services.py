"""The command `weave service`, which publishes container ports on hosts and imports external services."""

from __future__ import annotations

import ipaddress
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from adapters.command.common import UsageError, ask_raw, container_of, request_or_fail
from adapters.shared.agent_client import AgentError, RouteNotFound
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted

SERVICES = "weave:export"
"""The owner of the DNS records that exports create."""
OPTIONS = {"--on": "hosts", "--to": "targets", "--check": "checks", "--port": "ports"}


@dataclass(slots=True)
class _Words:
    """The parsed arguments."""

    plain: list[str] = field(default_factory=list)
    """The positional arguments."""
    hosts: list[str] = field(default_factory=list)
    """The values of `--on`."""
    targets: list[str] = field(default_factory=list)
    """The values of `--to`."""
    checks: list[str] = field(default_factory=list)
    """The values of `--check`."""
    ports: list[str] = field(default_factory=list)
    """The values of `--port`."""


def service(words: list[str]) -> str:
    """Run the subcommand that the first argument names. Raises: Misuse, Failure."""
    if not words or words[0] not in _ACTIONS:
        raise UsageError
    return _ACTIONS[words[0]](words[1:])


VERBS: dict[str, Callable[[list[str]], str]] = {"service": service}


def _export(words: list[str]) -> str:
    typed = _read(words, "--on", "--to", "--check")
    if len(typed.plain) != 2:
        raise UsageError
    name, port = typed.plain
    _set(name, "export", port, typed, [_inside(target) for target in typed.targets])
    return ""


def _import(words: list[str]) -> str:
    typed = _read(words, "--on", "--check", "--port")
    if len(typed.plain) < 2:
        raise UsageError
    name, *targets = typed.plain
    _set(name, "import", "".join(typed.ports), typed, targets)
    return ""


def _route(words: list[str]) -> str:
    """Export an imported service, so that external clients of some hosts reach a server behind other hosts."""
    typed = _read(words, "--on")
    if len(typed.plain) != 3:
        raise UsageError
    name, port, other = typed.plain
    found = _known(other)
    if found["Kind"] != "import":
        raise Failure(
            f"{other} is an export, and only imports can be routed: connect to its port, or export its containers again"
        )
    if "/" not in port:
        port = f"{port}/{found['Protocol']}"
    _set(name, "export", port, typed, [f"{found['Name']}:{found['Port']}"])
    return ""


def _bind(words: list[str]) -> str:
    typed = _read(words)
    if len(typed.plain) < 2:
        raise UsageError
    name, *targets = typed.plain
    if _known(name)["Kind"] == "export":
        targets = [_inside(target) for target in targets]
    request_or_fail("POST", f"/services/{quoted(name)}/targets", [("target", target) for target in targets])
    return ""


def _ls(words: list[str]) -> str:
    is_json = "--json" in words
    names = [word for word in words if word != "--json"]
    if len(names) > 1 or any(name.startswith("-") for name in names):
        raise UsageError
    where = "".join(f"/{quoted(name)}" for name in names)
    return request_or_fail("GET", f"/services{where}{'?format=json' if is_json else ''}")


def _rm(words: list[str]) -> str:
    names = _read(words).plain
    if not names:
        raise UsageError
    problems = []
    for name in names:
        try:
            request_or_fail("DELETE", f"/services/{quoted(name)}")
        except Failure as error:
            problems.append(str(error))
    if problems:
        raise Failure("\n".join(problems))
    return ""


_ACTIONS: dict[str, Callable[[list[str]], str]] = {
    "export": _export,
    "import": _import,
    "bind": _bind,
    "route": _route,
    "ls": _ls,
    "rm": _rm,
}


def _read(words: list[str], *allowed: str) -> _Words:
    typed, rest = _Words(), list(words)
    while rest:
        word = rest.pop(0)
        option, equals, value = word.partition("=")
        if option in allowed:
            if not equals and not rest:
                raise UsageError(f"weave service: {option} requires a value")
            getattr(typed, OPTIONS[option]).append(value if equals else rest.pop(0))
        elif word.startswith("-"):
            raise UsageError(f"weave service: unknown option {word} for this command")
        elif not word:
            raise UsageError("weave service: an argument is empty")
        else:
            typed.plain.append(word)
    if len(typed.checks) > 1 or len(typed.ports) > 1:
        raise UsageError("weave service: --check and --port can each be used only once")
    return typed


def _set(name: str, kind: str, port: str, typed: _Words, targets: list[str]) -> None:
    form = [("kind", kind), ("port", port), *(("host", host) for host in typed.hosts)]
    form += [*(("target", target) for target in targets), *(("check", check) for check in typed.checks)]
    print(request_or_fail("POST", f"/services/{quoted(name)}", form), end="", file=sys.stderr)


def _known(name: str) -> dict[str, Any]:
    """Return the agent's description of a service. Raises: Failure if it does not exist."""
    found = json.loads(request_or_fail("GET", f"/services/{quoted(name)}?format=json"))
    assert len(found) == 1, "it was asked for one"
    entry: dict[str, Any] = found[0]
    return entry


def _inside(target: str) -> str:
    """Return a target in a form that all hosts can resolve, by replacing a local container's name with its ID.

    A DNS name on the network is kept and covers all its containers. An unknown name is kept too, because it may appear
    later.
    """
    host, colon, port = target.rpartition(":")
    if not colon or not port.isdigit():
        host, colon, port = target, "", ""
    if _is_address(host) or _is_address(target) or _is_name(host):
        return target
    container = container_of(host, must_exist=host.isdigit() or "/" in host)
    return f"{container.name}{colon}{port}"


def _is_name(host: str) -> bool:
    """Return whether a DNS name is registered on the network, other than by an export."""
    try:
        domain, entries = ask_raw("GET", "/domain"), json.loads(ask_raw("GET", "/name"))
    except RouteNotFound:
        # DNS is disabled.
        return False
    except AgentError as error:
        raise Failure(str(error)) from error
    meant = (f"{host}.".lower(), f"{host}.{domain}".lower())
    return any(entry["Hostname"].lower() in meant and entry["ContainerID"] != SERVICES for entry in entries)


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True
