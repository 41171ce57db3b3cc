"""Helpers shared by the commands: requests to the agent, container lookup and argument checks.

A command must finish within 100 ms, so asyncio, aiohttp and the code of other commands are imported only where needed.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from adapters.shared.agent_client import OUTCOME_UNKNOWN, AgentError, query, send_request
from adapters.shared.command_line import Failure, print_stderr
from core.defaults import CONTROL_SOCKET, ENDPOINT, RUNTIME_DIRECTORY
lazy from adapters.command import docker_queries
lazy from adapters.shared.docker.client import DockerError, Missing
lazy from adapters.shared.docker.sandbox import namespace_of
lazy from adapters.shared.docker.workload import workload_form

ADDRESS = r"(ip:|net:)?(\d{1,3}(\.\d{1,3}){3}/\d{1,2}|[0-9a-fA-F:]*:[0-9a-fA-F:.]*/\d{1,3})"
"""Matches an address or a subnet in CIDR notation."""
TEXT_OPTIONS = ("password", "old-password", "data-dir", "txt", "f")
"""Options whose value may contain any character. A host may depend on a password or directory with a stray one."""
PID_MAX = 1 << 22
"""The kernel's limit. Larger numbers are container IDs that happen to contain only digits."""


class UsageError(Exception):
    """The arguments are invalid; the usage is printed."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem)


class Container:
    """A container, process or network namespace that the user has named."""

    def __init__(self, name: str, netns: str = "") -> None:
        self.name = name
        """Its ID. For a Docker container that shares another's network namespace, the ID of that one."""
        self.netns = netns
        """The path of its network namespace; empty if it is not running."""
        self.fqdn = ""
        """Its host name with domain; empty when it has no domain."""
        self.hosts_path = ""
        """The path of its hosts file on the host; empty unless it is a Docker container."""
        self.hostname = ""
        """Its host name, with its domain if it has one; empty unless it is a Docker container."""
        self.workload: tuple[tuple[str, str], ...] = ()
        """Its network policy identity, as form fields for `/attach`; empty unless it is a Docker container."""
        self.endpoints: Mapping[str, str] = {}
        """The names of its Docker networks, by the identity that its interface there would be attached under."""


def request_or_fail(method: str, path: str, form: list[tuple[str, str]] | None = None) -> str:
    """Return the agent's response. Raises: Failure with the agent's message, or if no agent is running."""
    try:
        return send_request_raw(method, path, form)
    except AgentError as error:
        raise Failure(str(error)) from error
    except KeyboardInterrupt:
        if method != "GET":
            print_stderr(f"Interrupted. {OUTCOME_UNKNOWN}")
        raise


def delete_each(paths: Mapping[str, str]) -> list[str]:
    """Delete several things, given the path for each one's name; return the responses.

    A failure does not stop the others. Raises: Failure, which also names those that have succeeded.
    """
    responses, problems = {}, []
    for name, path in paths.items():
        try:
            responses[name] = request_or_fail("DELETE", path)
        except Failure as error:
            problems.append(str(error))
    if problems and responses:
        problems.append(f"the command succeeded only for: {', '.join(responses)}")
    if problems:
        raise Failure("\n".join(dict.fromkeys(problems)))
    return list(responses.values())


def send_request_raw(method: str, path: str, form: list[tuple[str, str]] | None = None) -> str:
    """Return the agent's response. Most GET requests work without root. Raises: AgentError."""
    if method == "GET":
        return query(_control_socket(), path)
    return send_request(_control_socket(), method, path, form or ())


def request_best_effort(method: str, path: str) -> None:
    """Send a request and ignore whether it succeeds."""
    try:
        send_request_raw(method, path)
    except AgentError:
        return


def runtime_directory() -> Path:
    """Return the agent's runtime directory."""
    return Path(_runtime_directory())


def control_socket() -> Path:
    """Return the agent's control socket, or the second one if WEAVE_HTTP_ADDR is a path."""
    return Path(_control_socket())


def _runtime_directory() -> str:
    return os.environ.get("WEAVE_RUNTIME_DIR") or RUNTIME_DIRECTORY


def _control_socket() -> str:
    http_address = os.environ.get("WEAVE_HTTP_ADDR", "")
    return http_address if http_address.startswith("/") else os.path.join(_runtime_directory(), CONTROL_SOCKET)


def is_address(arg: str) -> bool:
    """Return whether an argument is an address or a subnet request."""
    if "/" not in arg or arg.startswith("/"):
        return arg == "net:default"
    return re.fullmatch(ADDRESS, arg) is not None


def leading_addresses(args: list[str]) -> tuple[list[str], list[str]]:
    """Split the arguments into the leading addresses and the rest."""
    count = 0
    while count < len(args) and is_address(args[count]):
        count += 1
    return args[:count], args[count:]


def container_of(arg: str, *, must_exist: bool = True) -> Container:
    """Resolve a container name, PID or network namespace. Raises: Failure if it does not exist."""
    if not arg:
        raise Failure("the container name is empty; 'weave ps' lists the attached containers")
    if "/" in arg:
        pid = arg.removeprefix("/proc/").removesuffix("/ns/net")
        is_process = pid.isdecimal() and arg == f"/proc/{pid}/ns/net"
        name, path = (f"pid-{pid}" if is_process else arg.rstrip("/").rpartition("/")[2]), os.path.abspath(arg)
    elif os.path.exists(f"/run/netns/{arg}"):
        name, path = arg, f"/run/netns/{arg}"
    elif re.fullmatch("[0-9]{1,64}", arg) and int(arg) <= PID_MAX:
        name, path = f"pid-{arg}", f"/proc/{arg}/ns/net"
    else:
        return _docker_container(arg, must_exist=must_exist)
    if must_exist and not os.path.exists(path):
        raise Failure(f"there is no network namespace {path}: start the container first")
    if must_exist and os.path.samefile(path, "/proc/self/ns/net"):
        raise Failure(
            "Container is running in the host network namespace, and therefore cannot be\n"
            "connected to weave - perhaps the container was started with --net=host"
        )
    return Container(name, path)


def _docker_container(arg: str, *, must_exist: bool) -> Container:
    try:
        inspected = docker_queries.inspect(arg)
    except DockerError as error:
        if not must_exist:
            return Container(arg)
        why = "Docker has no such container" if isinstance(error, Missing) else str(error)
        text = f"Error: No such container: {arg}: it is not a namespace in /run/netns or a process ID, and {why}"
        raise Failure(text) from error
    pid = inspected.state.pid
    if not pid and must_exist:
        raise Failure(f"Container {arg} is not running; start it first")
    if pid and os.path.samefile(f"/proc/{pid}/ns/net", "/proc/self/ns/net"):
        return container_of(f"/proc/{pid}/ns/net")
    host, domain = inspected.hostname, inspected.domainname
    fqdn = f"{host}.{domain}" if domain else host
    hosts_path, netns = inspected.hosts_path, namespace_of(inspected) if pid else ""
    identity = docker_queries.network_owner(arg) if inspected.shares_network else ""
    container = Container(identity or inspected.id, netns)
    container.fqdn, container.hosts_path, container.hostname = fqdn if "." in fqdn else "", hosts_path, fqdn
    # A container that shares another's network namespace does not contribute its labels.
    container.workload = () if identity else tuple(workload_form(inspected))
    container.endpoints = {ENDPOINT + item.endpoint_id: name for name, item in inspected.networks.items()}
    return container


def docker_id(arg: str) -> str:
    """Return the ID of a Docker container; empty if there is none, or Docker does not respond."""
    try:
        return docker_queries.inspect(arg).id
    except DockerError:
        return ""


def docker_endpoints() -> Mapping[str, str]:
    """Map endpoint IDs to Docker container IDs; empty if Docker does not respond."""
    try:
        return docker_queries.by_endpoint()
    except DockerError:
        return {}


def docker_state(container: str) -> tuple[str, str]:
    """Return a Docker container's state, empty if it does not exist, and the error if the query failed."""
    try:
        status = docker_queries.inspect(container).state.status
    except Missing:
        return "", ""
    except DockerError as error:
        return "", str(error)
    return status, "" if status else "its response has no state"


def bare(cidrs: str) -> str:
    """Return addresses without their prefix lengths."""
    return " ".join(cidr.partition("/")[0] for cidr in cidrs.split())


def without_file_marks(args: list[str]) -> list[str]:
    """Remove what `$(cat FILE)` keeps of a Windows file: a byte order mark, carriage returns and empty lines.

    Passwords and other free text stay as they are.
    """
    kept, is_text = [], False
    for arg in args:
        option, equals, _ = arg.partition("=")
        has_text = not is_text and option.startswith("-") and option.lstrip("-") in TEXT_OPTIONS
        plain = arg if is_text or has_text else arg.removeprefix("\ufeff").removesuffix("\r")
        if plain or not arg:
            kept.append(plain)
        is_text = has_text and not equals
    return kept


def check_utf8(args: list[str]) -> None:
    """Raise Failure if an argument is not valid UTF-8, in which names, addresses and paths are sent."""
    for arg in args:
        if printable(arg) != arg:
            raise Failure(f"weave: {printable(arg)} is not valid UTF-8")


def printable(arg: str) -> str:
    """Return an argument with invalid UTF-8 bytes escaped, as in `\\xff`."""
    return os.fsencode(arg).decode("utf-8", "backslashreplace")
