"""What several commands use: requests to the agent, lookup of containers, and texts for terminals.

Commands must answer within 60 ms. So this module imports what takes longer to load only where it is needed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from adapters.shared.agent_client import AgentError, ask
from adapters.shared.command_line import Failure

if TYPE_CHECKING:
    from pathlib import Path

ADDRESS = r"(ip:|net:)?(\d{1,3}(\.\d{1,3}){3}/\d{1,2}|[0-9a-fA-F:]*:[0-9a-fA-F:.]*/\d{1,3})"
"""Pattern of an address or a network with the length of its prefix."""
PID_MAX = 1 << 22
"""The kernel's limit; greater numbers are identities of containers that happen to have no letters."""


class UsageError(Exception):
    """The words make no sense; the usage is printed."""


class Container:
    """A container, process or network namespace that the user has named."""

    def __init__(self, name: str, netns: str = "") -> None:
        self.name = name
        """Its id; for a Docker container that uses the network of another one, the id of the other."""
        self.netns = netns
        """Path of its network namespace; empty when it does not run."""
        self.fqdn = ""
        """Its host name with domain; empty when it has no domain."""
        self.hosts_path = ""
        """Where Docker keeps its hosts file; empty when it is none of Docker's."""
        self.hostname = ""
        """Its host name, with domain if it has one; empty when it is none of Docker's."""
        self.workload: tuple[tuple[str, str], ...] = ()
        """What policies have to know of it, as fields for `/attach`; empty when it is none of Docker's."""


def request_or_fail(method: str, path: str, form: list[tuple[str, str]] | None = None) -> str:
    """Return the agent's answer. Raises: Failure with its words, or when there is no agent."""
    try:
        return ask_raw(method, path, form)
    except AgentError as error:
        raise Failure(str(error)) from error


def ask_raw(method: str, path: str, form: list[tuple[str, str]] | None = None) -> str:
    """Return the agent's answer. Raises: AgentError."""
    return ask(_control_socket(), method, path, form or ())


def request_best_effort(method: str, path: str) -> None:
    """Send a request and ignore whether it succeeds."""
    try:
        ask_raw(method, path)
    except AgentError:
        return


def runtime_directory() -> Path:
    """Return where the agent's socket is."""
    from pathlib import Path

    return Path(_runtime_directory())


def control_socket() -> Path:
    """Return where the agent is asked: its own socket, or the second one that WEAVE_HTTP_ADDR may name."""
    from pathlib import Path

    return Path(_control_socket())


def _runtime_directory() -> str:
    from core.defaults import RUNTIME_DIRECTORY

    return os.environ.get("WEAVE_RUNTIME_DIR") or RUNTIME_DIRECTORY


def _control_socket() -> str:
    second = os.environ.get("WEAVE_HTTP_ADDR", "")
    return second if second.startswith("/") else os.path.join(_runtime_directory(), "control.sock")


def is_address(word: str) -> bool:
    """Say whether a word is an address or a network, as commands take them."""
    if "/" not in word or word.startswith("/"):
        return word == "net:default"
    return re.fullmatch(ADDRESS, word) is not None


def leading_addresses(words: list[str]) -> tuple[list[str], list[str]]:
    """Split words into leading addresses and the rest."""
    count = 0
    while count < len(words) and is_address(words[count]):
        count += 1
    return words[:count], words[count:]


def container_of(word: str, *, must_exist: bool = True) -> Container:
    """Return which container is meant. Raises: Failure when there is none."""
    if not word:
        raise Failure("the container name is empty; 'weave ps' lists the attached containers")
    if "/" in word:
        pid = word.removeprefix("/proc/").removesuffix("/ns/net")
        is_process = pid.isdecimal() and word == f"/proc/{pid}/ns/net"
        name, path = (f"pid-{pid}" if is_process else word.rstrip("/").rpartition("/")[2]), os.path.abspath(word)
    elif os.path.exists(f"/run/netns/{word}"):
        name, path = word, f"/run/netns/{word}"
    elif word.isascii() and word.isdigit() and int(word) <= PID_MAX:
        name, path = f"pid-{word}", f"/proc/{word}/ns/net"
    else:
        return _docker_container(word, must_exist=must_exist)
    if must_exist and not os.path.exists(path):
        raise Failure(f"there is no network namespace {path}: start the container first")
    if must_exist and os.path.samefile(path, "/proc/self/ns/net"):
        raise Failure(
            "Container is running in the host network namespace, and therefore cannot be\n"
            "connected to weave - perhaps the container was started with --net=host"
        )
    return Container(name, path)


def _docker_container(word: str, *, must_exist: bool) -> Container:
    from adapters.command.docker_queries import inspect, network_owner, shares_network
    from adapters.shared.docker.client import DockerError, Missing
    from adapters.shared.docker.sandbox import namespace_of
    from adapters.shared.docker.workload import workload_form

    try:
        found = inspect(word)
    except DockerError as error:
        if not must_exist:
            return Container(word)
        why = "Docker has no such container" if isinstance(error, Missing) else str(error)
        text = f"Error: No such container: {word}: it is not a namespace in /run/netns or a process ID, and {why}"
        raise Failure(text) from error
    pid = found["State"]["Pid"]
    if not pid and must_exist:
        raise Failure(f"Container {word} is not running; start it first")
    if pid and os.path.samefile(f"/proc/{pid}/ns/net", "/proc/self/ns/net"):
        return container_of(f"/proc/{pid}/ns/net")
    host, domain = (str(found["Config"].get(name) or "") for name in ("Hostname", "Domainname"))
    fqdn = f"{host}.{domain}" if domain else host
    hosts_path, netns = str(found.get("HostsPath") or ""), namespace_of(found) if pid else ""
    identity = network_owner(word) if shares_network(found) else ""
    container = Container(identity or str(found["Id"]), netns)
    container.fqdn, container.hosts_path, container.hostname = fqdn if "." in fqdn else "", hosts_path, fqdn
    # The labels of a container that uses the network of another one do not count there.
    container.workload = () if identity else tuple(workload_form(found))
    return container


def docker_id(word: str) -> str:
    """Return the id of a Docker container by its name; empty if there is none or Docker does not answer."""
    from adapters.command.docker_queries import inspect
    from adapters.shared.docker.client import DockerError

    try:
        return str(inspect(word)["Id"])
    except DockerError:
        return ""


def docker_endpoints() -> Mapping[str, str]:
    """Return the ids of Docker's containers by the ids of their endpoints; none if Docker does not answer."""
    from adapters.command.docker_queries import by_endpoint
    from adapters.shared.docker.client import DockerError

    try:
        return by_endpoint()
    except DockerError:
        return {}


def docker_state(container: str) -> tuple[str, str]:
    """Return the state of a Docker container, empty when there is none, and why Docker could not be asked."""
    from adapters.command.docker_queries import inspect
    from adapters.shared.docker.client import DockerError, Missing

    try:
        return str(inspect(container)["State"]["Status"]), ""
    except Missing:
        return "", ""
    except (DockerError, KeyError, TypeError) as error:
        return "", str(error)


def bare(cidrs: str) -> str:
    """Return addresses without their prefix lengths."""
    return " ".join(cidr.partition("/")[0] for cidr in cidrs.split())


def check_utf8(words: list[str]) -> None:
    """Raise Failure when a word is no text: names, addresses and paths travel as UTF-8."""
    for word in words:
        if printable(word) != word:
            raise Failure(f"weave: {printable(word)} is not valid UTF-8")


def printable(word: str) -> str:
    """Return a word as it may be shown: bytes that are no UTF-8 as `\\xff`."""
    return os.fsencode(word).decode("utf-8", "backslashreplace")


def expect_no_args(words: list[str]) -> None:
    """Raise Misuse when there are any."""
    if words:
        raise UsageError
