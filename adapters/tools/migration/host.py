"""Helpers for `weave import` (migration from Weave Net): running `ip`, querying Docker, polling, printing progress."""

import contextlib
import json
import os
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

from adapters.command import docker_queries
from adapters.command.common import runtime_directory
from adapters.shared.agent_process import running_pid
from adapters.shared.command_line import COMMAND, sanitize_for_terminal
from adapters.shared.docker.client import Missing
from adapters.shared.docker.container import DockerContainer
from adapters.shared.polling import polls
from adapters.shared.weave_net.programs import run

WEAVE = (sys.executable, "-P", "-m", COMMAND)
POLL_S = 0.1
PROGRESS_EVERY_S = 10.0

Description = Mapping[str, Any]
"""A JSON object of Docker or of `ip`."""


def ip(*args: str, netns: str = "") -> str:
    """Run `ip`, in a network namespace if one is given. Raises: Failure."""
    return run(*(("nsenter", f"--net={netns}", "--") if netns else ()), "ip", *args)


def links(netns: str = "") -> dict[str, Description]:
    """Return the interfaces of a network namespace with their addresses, by name. Raises: Failure."""
    return {link["ifname"]: link for link in json.loads(ip("-j", "addr", "show", netns=netns) or "[]") if link}


def cidrs_of(link: Description) -> tuple[str, ...]:
    """Return the IPv4 addresses of an interface."""
    return tuple(
        f"{addr['local']}/{addr['prefixlen']}" for addr in link.get("addr_info") or () if addr["family"] == "inet"
    )


def docker(method: str, path: str, body: Description | None = None) -> Any:  # JSON of any kind
    """Return the response of the Docker daemon. Raises: DockerError."""
    return docker_queries.send_request(docker_queries.address(os.environ), method, path, body)


def inspect(container: str) -> DockerContainer | None:
    """Return Docker's description of a container; None if there is none. Raises: DockerError."""
    try:
        return docker_queries.inspect(container)
    except Missing:
        return None


def remove_container(container: str, *, with_volumes: bool = False) -> None:
    """Remove a container if it exists. Raises: DockerError."""
    with contextlib.suppress(Missing):
        docker("DELETE", f"/containers/{container}?force=1&v={int(with_volumes)}")


def is_agent_running() -> bool:
    """Return whether weavenet's agent runs on this host."""
    return running_pid(runtime_directory()) is not None


def wait_until_empty(obstacle: Callable[[], str], timeout_s: float) -> str:
    """Poll until `obstacle` returns an empty text, and print it now and then; return it if the time runs out."""
    progress_s = time.monotonic() + PROGRESS_EVERY_S
    for _ in polls(timeout_s, POLL_S):
        if not (text := obstacle()):
            break
        if time.monotonic() > progress_s:
            progress_s += PROGRESS_EVERY_S
            log(f"still waiting: {text}")
    return text


def log(text: str) -> None:
    """Print a line of progress. A terminal that has gone away must not interrupt a migration."""
    with contextlib.suppress(OSError):
        print(sanitize_for_terminal(text), file=sys.stderr, flush=True)
