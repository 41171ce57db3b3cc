"""The commands `weave dns-add`, `dns-remove`, `dns-lookup` and `dns-args`.

Their arguments and output match Weave Net's. `dns-add` also accepts `--ttl`, `--port` and `--txt`, and
`dns-lookup` accepts `--wait` and `--project`.
"""

from __future__ import annotations

import ipaddress
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlencode

from adapters.command.common import (
    Container,
    UsageError,
    container_of,
    control_socket,
    request_or_fail,
)
from adapters.shared.agent_client import AgentError, PermissionDenied, Refused, RouteNotFound, query, send_request
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted
from core.defaults import DNS_DOMAIN, EXTERN

OPTIONS = {"-h": "names", "--ttl": "ttls", "--port": "ports", "--txt": "texts"}
WAIT_S, POLL_S, ANSWER_S = 60.0, 0.2, 5.0
"""For `dns-lookup --wait`: the default timeout, the interval between requests, and the timeout of each."""


@dataclass(slots=True)
class _RecordArgs:
    """The parsed arguments of `dns-add` or `dns-remove`."""

    addresses: list[str] = field(default_factory=list)
    """Leading IP addresses."""
    containers: list[str] = field(default_factory=list)
    """The remaining positional arguments. A valid command has at most one."""
    names: list[str] = field(default_factory=list)
    """The values of `-h`."""
    ttls: list[str] = field(default_factory=list)
    """The values of `--ttl`."""
    ports: list[str] = field(default_factory=list)
    """The values of `--port`."""
    texts: list[str] = field(default_factory=list)
    """The values of `--txt`."""


def add(args: list[str]) -> str:
    """Register a name. Raises: UsageError, Failure."""
    parsed = _parse_args(args)
    container = container_of(parsed.containers[0]) if parsed.containers else Container(EXTERN)
    name = parsed.names[0] if parsed.names else container.fqdn
    if not name:
        what = (
            f"{container.name} has no host name with a domain"
            if parsed.containers
            else "a name is required for an address"
        )
        raise Failure(f"{what}: set one with -h")
    addresses = parsed.addresses
    if not addresses and parsed.containers:
        addresses = _addresses_of(container.name)
    if not addresses and not parsed.ports and not parsed.texts:
        raise Failure(f"{container.name} has no address on the network; attach it first, or pass an address")
    form = [("fqdn", name), *(("address", address) for address in addresses), *(("ttl", ttl) for ttl in parsed.ttls)]
    form += [*(("port", port) for port in parsed.ports), *(("txt", text) for text in parsed.texts)]
    print(request_or_fail("POST", f"/name/{quoted(container.name)}", form), end="", file=sys.stderr)
    return ""


def remove(args: list[str]) -> str:
    """Remove DNS records. Raises: UsageError, Failure."""
    parsed = _parse_args(args)
    if parsed.ttls or parsed.ports or parsed.texts:
        raise UsageError
    container = container_of(parsed.containers[0], must_exist=False).name if parsed.containers else EXTERN
    query = urlencode([*(("fqdn", name) for name in parsed.names), ("remark", "true")])
    parts = [f"/{quoted(address)}" for address in parsed.addresses] or [""]
    hints = [request_or_fail("DELETE", f"/name/{quoted(container)}{part}?{query}") for part in parts]
    if all(hints):
        # Scripts remove names defensively, so a missing name is not an error.
        print(hints[0], file=sys.stderr)
    return ""


def lookup(args: list[str]) -> str:
    """Return the addresses of a name, one per line. Raises: UsageError, Failure."""
    name, project, timeout_s = _lookup_args(args)
    route = f"/lookup/{quoted(name)}"
    options = (f"project={quoted(project)}",) if project else ()
    if timeout_s is None:
        addresses = request_or_fail("GET", _with_query(route, options))
    else:
        addresses = _wait_for(name, route, options, timeout_s)
    return f"{addresses}\n" if addresses else ""


def args(_args: list[str]) -> str:
    """Return the `docker run` options for our DNS server, without a trailing newline, or nothing if DNS is disabled.

    Arguments are ignored, because scripts pass their `docker run` options. If the server's address is unavailable, the
    options are printed with an empty address. Docker rejects that, so `docker run $(weave dns-args) …` does not start a
    container without DNS. Raises: Failure.
    """
    domain = ""
    try:
        domain = send_request(control_socket(), "GET", "/domain")
        return f"--dns={send_request(control_socket(), 'GET', '/dns-address')} --dns-search={domain}"
    except AgentError as error:
        if isinstance(error, RouteNotFound) and not domain:
            return ""
        print(f"--dns= --dns-search={domain or DNS_DOMAIN}", end="", flush=True)
        raise Failure(str(error)) from error


VERBS: dict[str, Callable[[list[str]], str]] = {
    "dns-add": add,
    "dns-remove": remove,
    "dns-lookup": lookup,
    "dns-args": args,
}


def _lookup_args(args: list[str]) -> tuple[str, str, float | None]:
    """Return the name, the Compose project or an empty string, and, with `--wait`, the timeout in seconds."""
    rest = [part for arg in args if arg != "--wait" for part in (arg.split("=", 1) if arg.startswith("--") else [arg])]
    timeout_s = WAIT_S if "--wait" in args else None
    if timeout_s is not None and "--timeout" in rest[:-1]:
        at = rest.index("--timeout")
        seconds = rest[at + 1].removesuffix("s")
        if not (seconds.isascii() and seconds.replace(".", "", 1).isdigit()):
            raise UsageError(f"weave dns-lookup: --timeout needs a number of seconds, not {rest[at + 1]!r}")
        timeout_s, rest[at : at + 2] = float(seconds), []
    project = ""
    if "--project" in rest[:-1]:
        at = rest.index("--project")
        project, rest[at : at + 2] = rest[at + 1], []
        if not project:
            raise UsageError("weave dns-lookup: --project needs the name of a Compose project")
    if len(rest) != 1 or not rest[0] or rest[0].startswith("-"):
        raise UsageError
    return rest[0], project, timeout_s


def _with_query(route: str, options: tuple[str, ...]) -> str:
    return f"{route}?{'&'.join(options)}" if options else route


def _wait_for(name: str, route: str, options: tuple[str, ...], timeout_s: float) -> str:
    """Return the addresses of the ready containers with a name, once there is one. The agent may start meanwhile."""
    until_s = time.monotonic() + timeout_s
    while True:
        try:
            if addresses := query(control_socket(), _with_query(route, ("ready=true", *options)), timeout_s=ANSWER_S):
                return addresses
            exists = query(control_socket(), _with_query(route, options), timeout_s=ANSWER_S)
            why = f"none of its containers is ready; see 'weave why {name}'" if exists else "it has no address"
        except (PermissionDenied, Refused) as error:
            raise Failure(str(error)) from error
        except AgentError as error:
            why = str(error)
        if time.monotonic() >= until_s:
            raise Failure(f"timed out after {timeout_s:g} s waiting for {name}: {why}")
        time.sleep(POLL_S)


def _parse_args(args: list[str]) -> _RecordArgs:
    parsed, rest = _RecordArgs(), list(args)
    while rest:
        arg = rest.pop(0)
        if arg in OPTIONS:
            if not rest:
                raise UsageError
            getattr(parsed, OPTIONS[arg]).append(rest.pop(0))
        elif arg.startswith("-"):
            raise UsageError
        elif not parsed.containers and _is_address(arg):
            parsed.addresses.append(arg)
        else:
            parsed.containers.append(arg)
    has_no_subject = not parsed.containers and not (
        parsed.addresses or (parsed.names and (parsed.ports or parsed.texts))
    )
    if len(parsed.containers) > 1 or len(parsed.names) > 1 or len(parsed.ttls) > 1 or has_no_subject:
        raise UsageError
    return parsed


def _is_address(arg: str) -> bool:
    try:
        ipaddress.ip_address(arg)
    except ValueError:
        return False
    return True


def _addresses_of(container: str) -> list[str]:
    """Return a container's addresses on the network, without prefix lengths."""
    for line in request_or_fail("GET", "/ps").splitlines():
        name, *rest = line.split()
        if name == container:
            return [cidr.partition("/")[0] for cidr in rest[1:]]
    return []
