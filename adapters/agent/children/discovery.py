"""Opens the discovery socket (`--share-labels`), supervises its process, and sends that the list of containers.

Each line to the process is a JSON array `[is_full_sync, containers, removed IDs]`. The first line on a connection has
the whole list, and is sent only once the list is complete (`core.containers.listing`). Changes that occur while the
process is busy are merged, so a slow process builds no backlog.

Containers mount the socket's directory, so it is never removed or replaced: they would keep the old one.
"""

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from adapters.agent.children.docker_process import DisabledProcess, DockerProcess, Sockets
from adapters.agent.children.handover import DISCOVERY, PersistentProcess, module_command
from adapters.agent.part import AgentPart, Entry
from adapters.shared.docker.plugin_listener import ListenError, open_listener
from adapters.shared.options.discovery import DIRECTORY_MODE, DiscoveryOptions, discovery_socket
from adapters.shared.options.settings import Settings
from core.containers.description import ListedContainer
from core.effects import Effect, ListContainers
from core.events import ListingRequested
from core.log_level import WriteLog
from core.ordered_set import OrderedSet

ORPHAN_TIMEOUT_S = 86_400.0
"""How long the process serves its last list without an agent: as long as the DNS server does."""
SOCKET_MODE = 0o666
"""The directory restricts access, so that `--group-add 0` is enough for a container that does not run as root."""
Report = Callable[[ListingRequested], None]


def discovery(settings: Settings, report: Report, log: WriteLog) -> AgentPart:
    """Return the component that runs the discovery socket or, if it is disabled, stops a leftover one."""
    options = settings.of(DiscoveryOptions)
    return (
        _Disabled(DISCOVERY, settings.runtime) if options is None else DiscoverySocket(options, settings, report, log)
    )


class DiscoverySocket(DockerProcess):
    """The process behind the discovery socket."""

    def __init__(self, options: DiscoveryOptions, settings: Settings, report: Report, log: WriteLog) -> None:
        command = module_command("adapters.discovery", settings.level)
        process = PersistentProcess(DISCOVERY, command, settings.runtime, alone_s=ORPHAN_TIMEOUT_S)
        super().__init__(process, "the discovery socket", log)
        self._options = options
        self._report = report
        self._containers: dict[str, ListedContainer] | None = None
        """None until the list is complete."""
        self._unsent: OrderedSet[str] = OrderedSet()
        self._has_changed = asyncio.Event()

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `ListContainers`."""
        return {ListContainers: self._update}

    def entry(self) -> Entry | None:
        """Return the status entry, which has no labels: any user can read it."""
        path, prefixes = str(self._options.socket), self._options.prefixes
        count = None if self._containers is None else sum(bool(item.labels) for item in self._containers.values())
        lines = (
            ("Service", "discovery"),
            ("Address", f"unix://{path}"),
            ("Prefixes", " ".join(prefixes)),
            ("Containers", "catching up" if count is None else str(count)),
        )
        return Entry(lines, "Discovery", {"Address": f"unix://{path}", "Prefixes": list(prefixes), "Containers": count})

    def open_sockets(self, inherited: Sockets) -> Sockets:
        """Return the listener. Raises: ListenError."""
        path = self._options.socket
        try:
            # At boot, Docker may have created the directory for a container's mount, with its own mode.
            path.parent.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
            os.chown(path.parent, os.geteuid(), os.getegid())
            path.parent.chmod(DIRECTORY_MODE)
            if path.is_dir():
                # Docker has created it for a container that mounts the socket itself.
                path.rmdir()
            listener = inherited[str(path)] if str(path) in inherited and path.exists() else open_listener(path)
            path.chmod(SOCKET_MODE)
        except (OSError, ListenError) as error:
            raise ListenError(f"cannot open the discovery socket {path}: {error.__cause__ or error}") from error
        return {str(path): listener}

    async def start(self) -> None:
        """Open the socket, start the process, and request the list. Raises: StartError."""
        await super().start()
        self._report(ListingRequested())

    async def ready(self) -> None:
        """Return at once: the socket holds its clients until the list is complete."""

    async def close(self, *, is_final: bool = False) -> None:
        """Disconnect from the process. If `is_final`, stop it and remove the socket file."""
        await super().close(is_final=is_final)
        if is_final:
            _remove_socket(self._options.socket)

    def _update(self, effect: ListContainers) -> None:
        containers = self._containers = self._containers or {}
        for ident in effect.removed:
            containers.pop(ident, None)
        containers.update((container.id, container) for container in effect.updated)
        self._unsent.add_all((*effect.removed, *(container.id for container in effect.updated)))
        self._has_changed.set()

    async def _follow(self, connection: socket.socket) -> str:
        connection.setblocking(False)
        sending = asyncio.create_task(self._send(connection))
        try:
            return await super()._follow(connection)
        finally:
            sending.cancel()
            await asyncio.wait([sending])

    async def _send(self, connection: socket.socket) -> None:
        is_full_sync = True
        # The reader notices a closed connection, too, and handles it.
        with contextlib.suppress(ConnectionError):
            while True:
                self._has_changed.clear()
                if (containers := self._containers) is not None:
                    idents, self._unsent = containers if is_full_sync else self._unsent, OrderedSet()
                    updated = [_row(containers[ident]) for ident in idents if ident in containers]
                    line = json.dumps([is_full_sync, updated, [ident for ident in idents if ident not in containers]])
                    await asyncio.get_running_loop().sock_sendall(connection, f"{line}\n".encode())
                    is_full_sync = False
                await self._has_changed.wait()


class _Disabled(DisabledProcess):
    async def start(self) -> None:
        await super().start()
        _remove_socket(discovery_socket(self._runtime))


def _row(container: ListedContainer) -> tuple[object, ...]:
    return container.id, container.name, container.state, container.addresses, container.labels, container.ports


def _remove_socket(path: Path) -> None:
    # A socket without a listener is harmless, so a failure is too.
    with contextlib.suppress(OSError):
        path.unlink()
