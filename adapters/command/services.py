"""The command `weave service`, which manages services: named ports that forward connections to a set of backends.

An exported service forwards a port on hosts to containers. An imported service lets containers reach servers outside
the overlay.
"""

from __future__ import annotations

import ipaddress
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from adapters.command.common import UsageError, container_of, request_or_fail, send_request_raw
from adapters.shared.agent_client import AgentError, RouteNotFound
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted
from core.defaults import EXPORT_HOLDER

OPTIONS = {"--on": "hosts", "--to": "targets", "--check": "checks", "--port": "ports"}


@dataclass(slots=True)
class _ServiceArgs:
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


def service(args: list[str]) -> str:
    """Run the subcommand that the first argument names. Raises: UsageError, Failure."""
    if not args or args[0] not in _ACTIONS:
        raise UsageError
    return _ACTIONS[args[0]](args[1:])


VERBS: dict[str, Callable[[list[str]], str]] = {"service": service}


def _export(args: list[str]) -> str:
    parsed = _parse_args(args, "--on", "--to", "--check")
    if len(parsed.plain) != 2:
        raise UsageError
    name, port = parsed.plain
    _set(name, "export", port, parsed, [_resolve_target(target) for target in parsed.targets])
    return ""


def _import(args: list[str]) -> str:
    parsed = _parse_args(args, "--on", "--check", "--port")
    if len(parsed.plain) < 2:
        raise UsageError
    name, *targets = parsed.plain
    _set(name, "import", "".join(parsed.ports), parsed, targets)
    return ""


def _route(args: list[str]) -> str:
    """Export an imported service, so that external clients of some hosts reach a server behind other hosts."""
    parsed = _parse_args(args, "--on")
    if len(parsed.plain) != 3:
        raise UsageError
    name, port, other = parsed.plain
    imported = _fetch_service(other)
    if imported["Kind"] != "import":
        raise Failure(
            f"{other} is an export, and only imports can be routed: connect to its port, or export its containers again"
        )
    if "/" not in port:
        port = f"{port}/{imported['Protocol']}"
    _set(name, "export", port, parsed, [f"{imported['Name']}:{imported['Port']}"])
    return ""


def _bind(args: list[str]) -> str:
    parsed = _parse_args(args)
    if len(parsed.plain) < 2:
        raise UsageError
    name, *targets = parsed.plain
    if _fetch_service(name)["Kind"] == "export":
        targets = [_resolve_target(target) for target in targets]
    request_or_fail("POST", f"/services/{quoted(name)}/targets", [("target", target) for target in targets])
    return ""


def _ls(args: list[str]) -> str:
    is_json = "--json" in args
    names = [arg for arg in args if arg != "--json"]
    if len(names) > 1 or any(name.startswith("-") for name in names):
        raise UsageError
    where = "".join(f"/{quoted(name)}" for name in names)
    return request_or_fail("GET", f"/services{where}{'?format=json' if is_json else ''}")


def _rm(args: list[str]) -> str:
    names = _parse_args(args).plain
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


def _parse_args(args: list[str], *allowed: str) -> _ServiceArgs:
    parsed, rest = _ServiceArgs(), list(args)
    while rest:
        arg = rest.pop(0)
        option, equals, value = arg.partition("=")
        if option in allowed:
            if not equals and not rest:
                raise UsageError(f"weave service: {option} requires a value")
            getattr(parsed, OPTIONS[option]).append(value if equals else rest.pop(0))
        elif arg.startswith("-"):
            raise UsageError(f"weave service: unknown option {arg} for this command")
        elif not arg:
            raise UsageError("weave service: an argument is empty")
        else:
            parsed.plain.append(arg)
    if len(parsed.checks) > 1 or len(parsed.ports) > 1:
        raise UsageError("weave service: --check and --port can each be used only once")
    return parsed


def _set(name: str, kind: str, port: str, parsed: _ServiceArgs, targets: list[str]) -> None:
    form = [("kind", kind), ("port", port), *(("host", host) for host in parsed.hosts)]
    form += [*(("target", target) for target in targets), *(("check", check) for check in parsed.checks)]
    print(request_or_fail("POST", f"/services/{quoted(name)}", form), end="", file=sys.stderr)


def _fetch_service(name: str) -> dict[str, Any]:
    """Return the agent's description of a service. Raises: Failure if it does not exist."""
    services = json.loads(request_or_fail("GET", f"/services/{quoted(name)}?format=json"))
    assert len(services) == 1, "it was asked for one"
    entry: dict[str, Any] = services[0]
    return entry


def _resolve_target(target: str) -> str:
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
        domain, entries = send_request_raw("GET", "/domain"), json.loads(send_request_raw("GET", "/name"))
    except RouteNotFound:
        # DNS is disabled.
        return False
    except AgentError as error:
        raise Failure(str(error)) from error
    candidates = (f"{host}.".lower(), f"{host}.{domain}".lower())
    return any(entry["Hostname"].lower() in candidates and entry["ContainerID"] != EXPORT_HOLDER for entry in entries)


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True
