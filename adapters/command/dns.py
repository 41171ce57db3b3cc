"""The commands `weave dns-add`, `dns-remove`, `dns-lookup` and `dns-args`.

Their arguments and output match Weave Net's. `dns-add` also accepts `--ttl`, `--port` and `--txt`, and
`dns-lookup` accepts `--wait` and `--project`.
"""

import contextlib
import ipaddress
import json
import shlex
import sys
from itertools import takewhile
from urllib.parse import urlencode

from adapters.command.arguments import Arguments
from adapters.command.common import (
    Container,
    container_of,
    control_socket,
    delete_each,
    docker_endpoints,
    request_or_fail,
)
from adapters.command.ps_lines import listed_id, with_containers
from adapters.shared.agent_client import AgentError, PermissionDenied, Refused, RouteNotFound, query, send_request
from adapters.shared.command_line import Failure, sanitize_for_terminal
from adapters.shared.http_message import quoted
from adapters.shared.polling import polls
from core.defaults import DNS_DOMAIN, EXTERN

WAIT_S, POLL_S, ANSWER_S = 60.0, 0.2, 5.0
"""For `dns-lookup --wait`: the default timeout, the interval between requests, and the timeout of each."""
PROJECTS_MAX = 16
"""In how many Compose projects a name without an address is looked up."""


def add(args: list[str]) -> str:
    """Register a name. Raises: UsageError, Failure."""
    parsed = Arguments("dns-add", args)
    name, ttl, ports, texts = parsed.value("-h"), parsed.value("--ttl"), parsed.values("--port"), parsed.values("--txt")
    addresses, named = _subject(parsed, is_optional=name is not None and bool(ports or texts))
    container = Container(EXTERN) if named is None else _container(named, must_exist=True)
    name = container.fqdn if name is None else name
    if not name:
        what = (
            "a name is required for an address" if named is None else f"{container.name} has no host name with a domain"
        )
        raise Failure(f"{what}: set one with -h")
    if not addresses and named is not None:
        addresses = _addresses_of(container.name)
    if not addresses and not ports and not texts:
        raise Failure(f"{container.name} has no address on the network; attach it first, or pass an address")
    form = [("fqdn", name), *(("address", address) for address in addresses), *([] if ttl is None else [("ttl", ttl)])]
    form += [*(("port", port) for port in ports), *(("txt", text) for text in texts)]
    print(request_or_fail("POST", f"/name/{quoted(container.name)}", form), end="", file=sys.stderr)
    return ""


def remove(args: list[str]) -> str:
    """Remove DNS records. Raises: UsageError, Failure."""
    parsed = Arguments("dns-remove", args)
    name = parsed.value("-h")
    addresses, named = _subject(parsed)
    container = EXTERN if named is None else _container(named, must_exist=False).name
    query = urlencode([*([] if name is None else [("fqdn", name)]), ("remark", "true")])
    path = f"/name/{quoted(container)}"
    by_address = {address: f"{path}/{quoted(address)}?{query}" for address in addresses}
    hints = delete_each(by_address or {container: f"{path}?{query}"})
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
    if not addresses and (hint := _project_hint(name, route)):
        print(hint, file=sys.stderr)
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


def _lookup_args(args: list[str]) -> tuple[str, str, float | None]:
    """Return the name, the Compose project or an empty string, and, with `--wait`, the timeout in seconds."""
    parsed = Arguments("dns-lookup", args)
    project, timeout = parsed.value("--project"), parsed.value("--timeout")
    timeout_s = WAIT_S if parsed.has("--wait") else None
    if timeout is not None:
        if timeout_s is None:
            raise parsed.error("--timeout requires --wait")
        seconds = timeout.removesuffix("s")
        if not (seconds.isascii() and seconds.replace(".", "", 1).isdigit()):
            raise parsed.error(f"--timeout needs a number of seconds, not {timeout!r}")
        timeout_s = float(seconds)
    [name] = parsed.expect("<name>")
    parsed.refuse_empty()
    return name, project or "", timeout_s


def _with_query(route: str, options: tuple[str, ...]) -> str:
    return f"{route}?{'&'.join(options)}" if options else route


def _wait_for(name: str, route: str, options: tuple[str, ...], timeout_s: float) -> str:
    """Return the addresses of the ready containers with a name, once there is one. The agent may start meanwhile."""
    for _ in polls(timeout_s, POLL_S):
        try:
            if addresses := query(control_socket(), _with_query(route, ("ready=true", *options)), timeout_s=ANSWER_S):
                return addresses
            exists = query(control_socket(), _with_query(route, options), timeout_s=ANSWER_S)
            why = (
                f"none of its containers is ready; see 'weave why {shlex.quote(name)}'"
                if exists
                else "it has no address"
            )
        except (PermissionDenied, Refused) as error:
            raise Failure(str(error)) from error
        except AgentError as error:
            why = str(error)
    hint = "" if options else _project_hint(name, route)
    raise Failure(f"timed out after {timeout_s:g} s waiting for {name}: {why}\n{hint}".rstrip())


def _project_hint(name: str, route: str) -> str:
    """Suggest `--project` for the Compose projects in which a name resolves; empty if there are none."""

    def get(path: str) -> str:
        return query(control_socket(), path, timeout_s=ANSWER_S)

    try:
        services = sorted(json.loads(get("/projects")), key=lambda item: item["Service"].lower() != name.lower())
        candidates = list(dict.fromkeys(item["Project"] for item in services))[:PROJECTS_MAX]
        projects = [project for project in candidates if get(f"{route}?project={quoted(project)}")]
    except AgentError:
        # The lookup has its result, whether or not the agent can add to it.
        return ""
    commands = " or ".join(f"'weave dns-lookup --project {shlex.quote(item)} {shlex.quote(name)}'" for item in projects)
    return commands and sanitize_for_terminal(f"{name} resolves within a Compose project: try {commands}")


def _subject(parsed: Arguments, *, is_optional: bool = False) -> tuple[list[str], str | None]:
    """Return the leading IP addresses, and the container if one follows them. Raises: UsageError."""
    addresses = list(takewhile(_is_address, parsed.operands))
    if not parsed.operands and not is_optional:
        raise parsed.error("<container> or <ip> is missing")
    operands = parsed.expect(optional=len(addresses) + 1)
    return addresses, next(iter(operands[len(addresses) :]), None)


def _container(arg: str, *, must_exist: bool) -> Container:
    """Resolve a container as other commands do, or else by its ID in `weave ps`. Raises: Failure.

    Only the agent knows the containers of CNI runtimes and of Podman.
    """
    try:
        return container_of(arg)
    except Failure:
        # If the agent does not respond, the error about the argument comes first.
        with contextlib.suppress(Failure):
            if listed := listed_id(request_or_fail("GET", "/ps"), arg):
                return Container(listed)
        if must_exist:
            raise
    return container_of(arg, must_exist=False)


def _is_address(arg: str) -> bool:
    try:
        ipaddress.ip_address(arg)
    except ValueError:
        return False
    return True


def _addresses_of(container: str) -> list[str]:
    """Return a container's addresses on the network, without prefix lengths."""
    lines = map(str.split, with_containers(request_or_fail("GET", "/ps"), docker_endpoints).splitlines())
    return [cidr.partition("/")[0] for name, *rest in lines if name == container for cidr in rest[1:]]
