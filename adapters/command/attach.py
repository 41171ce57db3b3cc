"""`weave attach` and `weave detach` for containers, and `weave expose` and `weave hide` for this host.

`expose` gives the host itself an overlay address, and `hide` removes it. Each function parses its arguments, sends a
request to the agent, and returns the text to print.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence

from adapters.command.common import (
    Container,
    UsageError,
    bare,
    container_of,
    is_address,
    leading_addresses,
    request_or_fail,
)
from adapters.command.progress import WaitReporter
from adapters.shared.command_line import Failure
from adapters.shared.http_message import quoted
from core.defaults import IFNAME

ADDRESS_LIKE = r"(?i)(ip:|net:)?(\d+(\.\d+){1,}|[0-9a-f]*:[0-9a-f:.]*)(/\w*)?|(ip:|net:).*"
"""Matches arguments that the user probably intended as an address."""


class _AttachArgs:
    """The parsed arguments that follow the addresses."""

    def __init__(self) -> None:
        self.containers: list[str] = []
        """Exactly one in a valid command."""
        self.hosts: list[str] = []
        """The values of `--add-host`, as `NAME:ADDRESS`."""
        self.multicast = True
        """Give the container a multicast route into the network."""
        self.names = True
        """Register its name in DNS."""
        self.mac = ""
        """MAC address of its interface; if empty, the agent chooses one."""
        self.rewrite = False
        """Whether to write the container's overlay addresses to its `/etc/hosts`."""


def attach(args: list[str]) -> str:
    """Attach a container, and return its addresses without prefix lengths. Raises: UsageError, Failure."""
    addresses, rest = leading_addresses(args)
    parsed = _parse_args(rest)
    container = container_of(parsed.containers[0])
    for address in addresses:
        from adapters.shared.host_network import overlap

        # `weave launch` has checked the range that `net:` addresses come from.
        cidr = address.removeprefix("ip:")
        route = overlap(cidr)
        if route:
            print(f"Network {cidr} overlaps with existing route {route} on host", file=sys.stderr)
    if parsed.rewrite:
        _rewrite_hosts(container, addresses, parsed.hosts)
    multicast = str(parsed.multicast).lower()
    form = [("container", container.name), ("ifname", IFNAME), ("netns", container.netns), ("multicast", multicast)]
    form += [("hand", "true"), *container.workload]
    if container.fqdn and parsed.names:
        form.append(("name", container.fqdn))
    if parsed.mac:
        form.append(("mac", parsed.mac))
    with WaitReporter(container.name):
        assigned = request_or_fail("POST", "/attach", [*form, *(("address", address) for address in addresses)])
    return f"{bare(' '.join(in_order(addresses, assigned.split())))}\n"


def in_order(requested: Sequence[str], assigned: Sequence[str]) -> list[str]:
    """Sort the assigned CIDRs into the order in which they were requested."""
    return sorted(assigned, key=lambda cidr: _request_index(requested, cidr)) if len(assigned) > 1 else list(assigned)


def detach(args: list[str]) -> str:
    """Remove addresses from a container, and its interface with the last one. Return the addresses. Raises: Failure."""
    addresses, rest = leading_addresses(args)
    if len(rest) != 1 or rest[0].startswith("-"):
        raise usage_error("detach", rest)
    container = container_of(rest[0], must_exist=False)
    form = [("container", container.name), ("ifname", IFNAME), *(("address", address) for address in addresses)]
    return f"{bare(request_or_fail('POST', '/detach', form))}\n"


def _parse_args(args: Sequence[str]) -> _AttachArgs:
    parsed, rest = _AttachArgs(), list(args)
    while rest:
        arg = rest.pop(0)
        name, equals, value = arg.partition("=")
        if name == "--add-host":
            if not equals and not rest:
                raise UsageError("--add-host: NAME:ADDRESS is missing")
            parsed.hosts.append(_checked_host_entry(value if equals else rest.pop(0)))
        elif name == "--mac":
            if not equals and not rest:
                raise UsageError("--mac: the address is missing")
            parsed.mac = (value if equals else rest.pop(0)).lower()
        elif arg == "--no-multicast-route":
            parsed.multicast = False
        elif arg == "--without-dns":
            parsed.names = False
        elif arg == "--rewrite-hosts":
            parsed.rewrite = True
        elif arg.startswith("-"):
            raise UsageError(f"weave attach: unknown option {arg}")
        else:
            parsed.containers.append(arg)
    if len(parsed.containers) != 1:
        raise usage_error("attach", parsed.containers)
    return parsed


def _checked_host_entry(text: str) -> str:
    """Validate and return a `NAME:ADDRESS` argument. Raises: UsageError."""
    import ipaddress

    name, _, address = text.partition(":")
    try:
        ipaddress.ip_address(address)
    except ValueError as error:
        raise UsageError(f"--add-host {text}: {address!r} is not an IP address; expected NAME:ADDRESS") from error
    if not name or not name.isprintable() or any(char.isspace() for char in name):
        raise UsageError(f"--add-host {text}: {name!r} is not a valid host name")
    return text


def _request_index(requested: Sequence[str], cidr: str) -> int:
    """Return the index of the argument that produced an address: an exact match, its subnet, or the default subnet."""
    import ipaddress

    address = ipaddress.ip_interface(cidr)
    for index, text in enumerate(requested):
        if not text.startswith("net:") and ipaddress.ip_interface(text.removeprefix("ip:")) == address:
            return index
    for index, text in enumerate(requested):
        if text.startswith("net:") and "/" in text and address in ipaddress.ip_network(text.removeprefix("net:")):
            return index
    return requested.index("net:default") if "net:default" in requested else len(requested)


def _rewrite_hosts(container: Container, addresses: Sequence[str], extra: Sequence[str]) -> None:
    """Write `/etc/hosts` before the interface appears, because the application may read it at once. Raises: Failure."""
    from adapters.shared.docker.etc_hosts import HostsError, hosts_text, write_hosts

    if not container.hosts_path:
        raise Failure(f"--rewrite-hosts works only with Docker containers, and {container.name} is not one")
    ips = [address for text in addresses or ["net:default"] for address in _resolve_address(container.name, text)]
    host, _, domain = container.hostname.partition(".")
    try:
        write_hosts(container.hosts_path, container.name, hosts_text(host, domain, ips, extra))
    except HostsError as error:
        raise Failure(f"--rewrite-hosts: {error}") from error


def _resolve_address(container: str, text: str) -> list[str]:
    """Resolve one address argument to plain addresses, allocating them if necessary. Raises: Failure."""
    if not text.startswith("net:"):
        return [bare(text.removeprefix("ip:"))]
    subnet = text.removeprefix("net:")
    path = f"/ip/{quoted(container)}" + ("" if subnet == "default" else f"/{subnet}")
    return bare(request_or_fail("POST", path)).split()


def expose(args: list[str]) -> str:
    """Assign overlay addresses to this host, and return them without prefix lengths. Raises: UsageError, Failure."""
    addresses, rest = leading_addresses(args)
    form = [("address", address) for address in addresses]
    has_name = False
    while rest:
        if rest[0] == "--without-masquerade":
            form.append(("masquerade", "false"))
            rest = rest[1:]
        elif rest[0] == "-h" and len(rest) > 1 and not has_name:
            form.append(("name", rest[1]))
            has_name, rest = True, rest[2:]
        else:
            raise usage_error("expose", rest)
    return f"{bare(request_or_fail('POST', '/expose', form))}\n"


def hide(args: list[str]) -> str:
    """Remove overlay addresses from this host, and return those that were removed.

    Raises: UsageError, Failure.
    """
    addresses, rest = leading_addresses(args)
    if rest:
        raise usage_error("hide", rest)
    hidden = bare(request_or_fail("POST", "/hide", [("address", address) for address in addresses]))
    return f"{hidden}\n" if hidden else ""


VERBS: dict[str, Callable[[list[str]], str]] = {"attach": attach, "detach": detach, "expose": expose, "hide": hide}


def usage_error(verb: str, args: Sequence[str]) -> UsageError:
    """Return a usage error for leftover arguments. It has a message if one of them looks like an address.

    Addresses must come first and have a prefix length. Any other argument would be mistaken for a second container, so
    this checks whether the user meant an address.
    """
    return UsageError(next((_problem(verb, arg) for arg in args if re.fullmatch(ADDRESS_LIKE, arg)), ""))


def _problem(verb: str, arg: str) -> str:
    if is_address(arg):
        return f"weave {verb}: {arg} is in the wrong position; addresses must come first"
    if "/" in arg or not arg.rpartition("net:")[2].removeprefix("ip:"):
        return f"weave {verb}: {arg} is not an address; use a form such as 10.2.1.5/24, net:10.2.1.0/24 or net:default"
    return f"weave {verb}: {arg} has no prefix length; try {arg}/{64 if _is_ipv6(arg) else 24}"


def _is_ipv6(arg: str) -> bool:
    return ":" in arg.removeprefix("net:").removeprefix("ip:")
