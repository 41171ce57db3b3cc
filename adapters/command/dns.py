"""The commands `weave dns-add`, `dns-remove`, `dns-lookup` and `dns-args`.

Their arguments and output match Weave Net's. `dns-add` also accepts `--ttl`, `--port` and `--txt`.
"""

from __future__ import annotations

import ipaddress
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlencode

from adapters.command.common import Container, UsageError, ask_raw, container_of, request_or_fail
from adapters.shared.agent_client import AgentError, RouteNotFound
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted
from core.defaults import DNS_DOMAIN, EXTERN

OPTIONS = {"-h": "names", "--ttl": "ttls", "--port": "ports", "--txt": "texts"}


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
    if len(args) != 1 or not args[0] or args[0].startswith("-"):
        raise UsageError
    addresses = request_or_fail("GET", f"/lookup/{quoted(args[0])}")
    return f"{addresses}\n" if addresses else ""


def args(_args: list[str]) -> str:
    """Return the `docker run` options for our DNS server, without a trailing newline, or nothing if DNS is disabled.

    Arguments are ignored, because scripts pass their `docker run` options. If the server's address is unavailable, the
    options are printed with an empty address. Docker rejects that, so `docker run $(weave dns-args) …` does not start a
    container without DNS. Raises: Failure.
    """
    domain = ""
    try:
        domain = ask_raw("GET", "/domain")
        return f"--dns={ask_raw('GET', '/dns-address')} --dns-search={domain}"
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
