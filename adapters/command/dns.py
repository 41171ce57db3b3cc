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

EXTERN = "weave:extern"
"""Holder of names that belong to no container."""
DOMAIN = "weave.local."
"""The domain that is printed if the agent cannot be queried."""
OPTIONS = {"-h": "names", "--ttl": "ttls", "--port": "ports", "--txt": "texts"}


@dataclass(slots=True)
class _Words:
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


def add(words: list[str]) -> str:
    """Register a name. Raises: Misuse, Failure."""
    typed = _read(words)
    container = container_of(typed.containers[0]) if typed.containers else Container(EXTERN)
    name = typed.names[0] if typed.names else container.fqdn
    if not name:
        what = (
            f"{container.name} has no host name with a domain"
            if typed.containers
            else "a name is required for an address"
        )
        raise Failure(f"{what}: set one with -h")
    addresses = typed.addresses
    if not addresses and typed.containers:
        addresses = _addresses_of(container.name)
    if not addresses and not typed.ports and not typed.texts:
        raise Failure(f"{container.name} has no address on the network; attach it first, or pass an address")
    form = [("fqdn", name), *(("address", address) for address in addresses), *(("ttl", ttl) for ttl in typed.ttls)]
    form += [*(("port", port) for port in typed.ports), *(("txt", text) for text in typed.texts)]
    print(request_or_fail("POST", f"/name/{quoted(container.name)}", form), end="", file=sys.stderr)
    return ""


def remove(words: list[str]) -> str:
    """Remove DNS records. Raises: Misuse, Failure."""
    typed = _read(words)
    if typed.ttls or typed.ports or typed.texts:
        raise UsageError
    container = container_of(typed.containers[0], must_exist=False).name if typed.containers else EXTERN
    query = urlencode([*(("fqdn", name) for name in typed.names), ("remark", "true")])
    parts = [f"/{quoted(address)}" for address in typed.addresses] or [""]
    remarks = [request_or_fail("DELETE", f"/name/{quoted(container)}{part}?{query}") for part in parts]
    if all(remarks):
        # Scripts remove names defensively, so a missing name is not an error.
        print(remarks[0], file=sys.stderr)
    return ""


def lookup(words: list[str]) -> str:
    """Return the addresses of a name, one per line. Raises: Misuse, Failure."""
    if len(words) != 1 or not words[0] or words[0].startswith("-"):
        raise UsageError
    found = request_or_fail("GET", f"/lookup/{quoted(words[0])}")
    return f"{found}\n" if found else ""


def args(_words: list[str]) -> str:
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
        print(f"--dns= --dns-search={domain or DOMAIN}", end="", flush=True)
        raise Failure(str(error)) from error


VERBS: dict[str, Callable[[list[str]], str]] = {
    "dns-add": add,
    "dns-remove": remove,
    "dns-lookup": lookup,
    "dns-args": args,
}


def _read(words: list[str]) -> _Words:
    typed, rest = _Words(), list(words)
    while rest:
        word = rest.pop(0)
        if word in OPTIONS:
            if not rest:
                raise UsageError
            getattr(typed, OPTIONS[word]).append(rest.pop(0))
        elif word.startswith("-"):
            raise UsageError
        elif not typed.containers and _is_address(word):
            typed.addresses.append(word)
        else:
            typed.containers.append(word)
    is_nobody = not typed.containers and not (typed.addresses or (typed.names and (typed.ports or typed.texts)))
    if len(typed.containers) > 1 or len(typed.names) > 1 or len(typed.ttls) > 1 or is_nobody:
        raise UsageError
    return typed


def _is_address(word: str) -> bool:
    try:
        ipaddress.ip_address(word)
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
