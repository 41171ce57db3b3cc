"""Finds the Linux bridges that container runtimes have created, so that the firewall can filter their containers.

`datapath/firewall/agent_ports.py` blocks traffic from such bridges to the agents' ports, so that no container can pose
as a peer. It recognises default names such as `docker0` by itself; this module finds the other bridges.

Docker is queried through its API. Podman and CNI runtimes describe their networks in files. These sources are consulted
when a bridge appears, and again at growing intervals while a bridge is unaccounted for, because a runtime lists a
network only after it has created the bridge.
"""

import asyncio
import contextlib
import json
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

from adapters.agent.part import AgentPart
from adapters.agent.runtimes.cni import install as cni
from adapters.agent.runtimes.netavark import install as podman
from adapters.shared.docker.api_version import exchange_with_docker
from adapters.shared.docker.client import DockerError, checked
from adapters.shared.docker.proxy import ProxyError, tls_contexts
from adapters.shared.docker.socket_activation import SocketHolders
from adapters.shared.options.docker_proxy import ProxyOptions
from core.events import Event, KernelChanged
from core.kernel.scope import HOST_SCOPE

PAUSE_MIN_S, PAUSE_MAX_S = 0.5, 30.0
"""The bounds of the interval between two queries to the runtimes."""
NOTIFICATIONS_MAX = 4_096
"""Link notifications discarded at a time."""
DOCKER_TIMEOUT_S = 5.0
FILE_SIZE_MAX = 1024 * 1024
BRIDGE_NAME_OPTION = "com.docker.network.bridge.name"
CNI_DEFAULT_BRIDGE = "cni0"
MALFORMED = (ValueError, LookupError, TypeError, AttributeError, RecursionError)
"""What reading JSON of an unexpected form raises."""


class Driver(Protocol):
    """The data path: `datapath/driver.py`."""

    def bridge_names(self) -> tuple[str, ...]:
        """Return the names of all bridges but ours. Raises: OSError."""

    def subscribe_to_links(self) -> socket.socket:
        """Return a non-blocking socket that becomes readable whenever an interface changes. Raises: OSError."""

    def set_runtime_bridges(self, names: tuple[str, ...]) -> None:
        """Note the bridges that container runtimes report."""


class RuntimeBridges(AgentPart):
    """Passes the bridges that the runtimes report on to the driver."""

    def __init__(self, docker: ProxyOptions | None, driver: Driver, report: Callable[[Event], None]) -> None:
        self._docker = docker
        self._driver = driver
        self._report = report

    async def run(self) -> None:
        """Follow the bridges of this host. Raises: OSError."""
        with self._driver.subscribe_to_links() as notifications:
            await self._follow(notifications)

    async def _follow(self, notifications: socket.socket) -> None:
        present, reported = tuple[str, ...](), tuple[str, ...]()
        asyncio_loop = asyncio.get_running_loop()
        due_s, pause_s = 0.0, PAUSE_MIN_S
        while True:
            _drain(notifications)
            present, before = await asyncio.to_thread(self._driver.bridge_names), present
            if present != before:
                due_s, pause_s = 0.0, PAUSE_MIN_S
            if reported != present and asyncio_loop.time() >= due_s:
                names = await asyncio.to_thread(self._query)
                due_s, pause_s = asyncio_loop.time() + pause_s, min(2 * pause_s, PAUSE_MAX_S)
                reported, known = tuple(name for name in present if name in names), reported
                if reported != known:
                    self._driver.set_runtime_bridges(reported)
                    self._report(KernelChanged(HOST_SCOPE))
            await asyncio.sleep(PAUSE_MIN_S)
            # The timeout and lost notifications (ENOBUFS) are both reasons to look again.
            with contextlib.suppress(OSError):
                async with asyncio.timeout_at(None if reported == present else due_s):
                    await asyncio_loop.sock_recv(notifications, 1)

    def _query(self) -> list[str]:
        docker = () if self._docker is None else docker_bridges(self._docker)
        return [*docker, *configured_bridges(Path(podman.NETWORKS), Path(cni.NETWORKS))]


def _drain(notifications: socket.socket) -> None:
    """Discard queued notifications."""
    for _ in range(NOTIFICATIONS_MAX):
        try:
            notifications.recv(1)
        except BlockingIOError:
            return
        except OSError:
            # ENOBUFS: the kernel has dropped some.
            continue


def docker_bridges(options: ProxyOptions) -> list[str]:
    """Return the bridges of Docker's networks; none while the daemon does not answer, which is queried again later."""
    kind, _, path = options.docker.partition("://")
    if kind == "unix" and SocketHolders(path).is_daemon_stopped():
        return []
    try:
        context = tls_contexts(options)[1]
        response = exchange_with_docker(options.docker, "GET", "/networks", timeout_s=DOCKER_TIMEOUT_S, context=context)
        networks = [network for network in json.loads(checked("/networks", response)) if network["Driver"] == "bridge"]
        return [
            (network.get("Options") or {}).get(BRIDGE_NAME_OPTION, f"br-{network['Id'][:12]}") for network in networks
        ]
    except (OSError, DockerError, ProxyError, *MALFORMED):
        return []


def configured_bridges(*directories: Path) -> Iterator[str]:
    """Yield the bridges in the network configurations of Podman and CNI. Files that are not valid are skipped, as the
    runtimes skip them."""
    for directory in directories:
        # nerdctl has a directory for each containerd namespace.
        for file in (*directory.glob("*"), *directory.glob("*/*")):
            try:
                if file.is_file() and file.stat().st_size <= FILE_SIZE_MAX:
                    yield from _bridges_of(json.loads(file.read_bytes()))
            except (OSError, *MALFORMED):
                continue


def _bridges_of(network: Any) -> Iterator[str]:  # JSON of any kind
    if network.get("driver") == "bridge":
        yield network["network_interface"]
    for plugin in network.get("plugins", (network,)):
        if plugin.get("type") == "bridge":
            yield plugin.get("bridge", CNI_DEFAULT_BRIDGE)
