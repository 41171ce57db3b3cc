"""Runs the Docker API proxy: opens its listeners, installs the shim, and supervises the proxy process.

The listeners are opened when the agent starts, so that errors are reported immediately. The proxy process and its
successors inherit them.
"""

import asyncio
import contextlib
import os
import socket
import stat
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from aiohttp import web

from adapters.agent.children.docker_process import ORPHAN_TIMEOUT_S, DisabledProcess, DockerProcess, Sockets
from adapters.agent.children.handover import PROXY, PersistentProcess, module_command
from adapters.agent.children.shims import install_shims
from adapters.agent.part import AgentPart, Audience, Entry, Route, StartError
from adapters.shared import saved_config
from adapters.shared.agent_process import is_alive
from adapters.shared.docker.proxy import ProxyError, remove_path, tls_contexts, tls_files
from adapters.shared.docker.tls import Tls, running_daemon
from adapters.shared.options.docker_access import alarm_of
from adapters.shared.options.docker_proxy import ProxyOptions
from adapters.shared.options.settings import Settings
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog

BACKLOG = 1024
"""The listen backlog, in which clients wait while no process is running. The kernel may cap it."""
POLL_S, SETTLED_POLL_S = 0.25, 2.0
"""The polling intervals for the Docker daemon, which takes longer than `POLL_S` to start serving its API."""


def docker_proxy(settings: Settings, log: WriteLog) -> AgentPart:
    """Return the component that runs the proxy or, if it is disabled, stops a leftover one."""
    if settings.proxy is None:
        return DisabledProcess(PROXY, settings.runtime)
    return DockerProxy(settings.proxy, settings.runtime, settings.data, log)


class DockerProxy(DockerProcess):
    """The Docker API proxy's process.

    At boot it starts before the Docker daemon, from which it later copies the TLS settings and the socket permissions.
    """

    job = "following Docker's socket permissions and TLS settings"
    kind_when_down = Problem.DOCKER_PROXY_DOWN

    def __init__(self, options: ProxyOptions, runtime: Path, data: Path, log: WriteLog) -> None:
        super().__init__(_process(options, runtime), "the Docker proxy", log)
        self._options = options
        self._runtime = runtime
        self._data = data
        self._log = log
        self._problem: ReportedProblem | None = None

    async def run(self) -> None:
        """Track the daemon's socket permissions and TLS settings."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_permissions())
            tasks.create_task(self._follow_tls())

    def routes(self) -> Iterable[Route]:
        """Return the route from which `weave env` reads the proxy's addresses."""
        return (Route("GET", "/proxyaddrs", self._show_addresses, Audience.READERS),)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm if the proxy is down, exposes Docker to unauthenticated clients, or has a failing job."""
        if self._problem is not None:
            yield self._problem
        elif message := alarm_of(self._options):
            yield alarm(Problem.DOCKER_PROXY_ACCESS, message)
        yield from super().problems()

    def entry(self) -> Entry | None:
        """Return the status entry with the proxy's addresses."""
        listen = self._options.listen
        lines = (("Service", "proxy"), *(("Address", address) for address in listen))
        return Entry(lines, "Proxy", {"Addresses": list(listen)}) if listen else None

    def open_sockets(self, inherited: Sockets) -> Sockets:
        """Return the listeners. Raises: ProxyError."""
        options = self._options
        for address in inherited:
            if address not in options.listen:
                stop_listening(address, inherited[address])
        tls_contexts(options)
        if options.listen or os.path.isdir(options.shim):
            install_shims(Path(options.shim), is_waiting=True)
        return {
            address: inherited[address] if address in inherited else open_listener(address, options)
            for address in options.listen
        }

    async def _show_addresses(self, _request: web.Request) -> web.Response:
        """Return the proxy's addresses, one per line; 404 if it only watches containers."""
        listen = self._options.listen
        return web.Response(text="".join(f"{item}\n" for item in listen), status=200 if listen else 404)

    async def _follow_permissions(self) -> None:
        """Copy the permissions of the daemon's socket whenever they change, including when the socket appears."""
        docker, copied = self._options.docker, None
        paths = [
            Path(address.removeprefix("unix://")) for address in self._options.listen if address.startswith("unix://")
        ]
        while paths and docker.startswith("unix://"):
            permissions = _permissions(docker)
            # The daemon sets the group right after it has created the socket.
            is_settled = permissions is not None and permissions == copied
            if permissions is not None and not is_settled:
                try:
                    for path in paths:
                        _set_permissions(path, permissions)
                except OSError as error:
                    self._log(
                        LogLevel.WARNING, f"cannot copy the permissions of {docker} to the proxy's socket: {error}"
                    )
            copied = permissions
            await asyncio.sleep(SETTLED_POLL_S if is_settled else POLL_S)

    async def _follow_tls(self) -> None:
        """Save the TLS settings of each daemon that starts, and adopt them if the proxy is running without any."""
        while self._options.detects_tls:
            daemon = await asyncio.to_thread(running_daemon)
            if daemon is not None and not daemon.problem:
                await asyncio.to_thread(self._save_tls, daemon.tls)
            if not self._options.docker.startswith("unix://"):
                # The daemon may be on another host, and its TCP port demands TLS from the proxy itself.
                return
            if daemon is not None and daemon.tls is not None and self._options.tls is None:
                self._log(LogLevel.INFO, "Docker has started with TLS; restarting the proxy with the same settings")
                tls = daemon.tls
                await self._restart_with(replace(self._options, tls=tls.files, tls_verify=tls.is_verifying))
            elif daemon is not None and (closed := self._options.without_tcp(daemon.problem)) != self._options:
                self._log(LogLevel.WARNING, alarm_of(closed))
                await self._restart_with(closed)
            await asyncio.sleep(POLL_S)
            while daemon is not None and is_alive(daemon.pid):
                await asyncio.sleep(POLL_S)

    def _save_tls(self, tls: Tls | None) -> None:
        try:
            if tls != saved_config.docker_tls(self._data):
                saved_config.update(self._data, lambda saved: replace(saved, docker_tls=tls))
        except OSError as error:
            self._log(LogLevel.WARNING, saved_config.unsaved_warning(self._data, error))

    async def _restart_with(self, options: ProxyOptions) -> None:
        """Replace the process with one that has stricter options. If that cannot start, there is no proxy."""
        await self.close(is_final=True)
        self._options = options
        super().__init__(_process(self._options, self._runtime), self.name, self._log)
        try:
            await self.start()
        except StartError as error:
            advice = "fix this, then run 'weave upgrade --force'"
            self._problem = alarm(Problem.DOCKER_PROXY_DOWN, f"the Docker proxy is down: {error}", advice)
            self._log(LogLevel.ERROR, self._problem.text)


def open_listener(address: str, options: ProxyOptions) -> socket.socket:
    """Return a socket that listens at `unix://PATH` or `tcp://HOST:PORT`. Raises: ProxyError."""
    kind, _, rest = address.partition("://")
    try:
        if kind == "unix":
            return _listen_unix(Path(rest), options.docker, Path(options.control).parent)
        host, _, port = rest.rpartition(":")
        host = host.strip("[]")
        listener = socket.create_server(
            (host, int(port)), family=socket.AF_INET6 if ":" in host else socket.AF_INET, backlog=BACKLOG
        )
    except OSError as error:
        raise ProxyError(f"the proxy cannot listen on {address}: {error.strerror or error}") from error
    listener.setblocking(False)
    return listener


def stop_listening(address: str, listener: socket.socket) -> None:
    """Stop accepting connections on an address, even though a previous process still holds the listener."""
    remove_path(address)
    if address.startswith("tcp://"):
        # Otherwise the port could not be bound on another address, such as 127.0.0.1 after 0.0.0.0.
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


def _listen_unix(path: Path, docker: str, runtime: Path) -> socket.socket:
    """Listen on a Unix socket with the same permissions as the daemon's."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.parent == runtime:
        # The agent's directory is private. Users of Docker must be able to pass through it, but not to list it.
        path.parent.chmod(0o711)
    if path.is_dir():
        # Docker creates a directory at boot for a container that mounts the socket.
        path.rmdir()
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    old_umask = os.umask(0o177)
    try:
        listener.bind(str(path))
    finally:
        os.umask(old_umask)
    if docker.startswith("unix://") and (permissions := _permissions(docker)) is not None:
        _set_permissions(path, permissions)
    listener.listen(BACKLOG)
    listener.setblocking(False)
    return listener


def _process(options: ProxyOptions, runtime: Path) -> PersistentProcess:
    command = module_command("adapters.docker_proxy", options.to_text())
    return PersistentProcess(PROXY, command, runtime, alone_s=ORPHAN_TIMEOUT_S, files=tls_files(options))


def _permissions(docker: str) -> tuple[int, int, int] | None:
    """Return the owner, group and mode of the daemon's socket; None if it does not exist."""
    try:
        status = os.stat(docker.removeprefix("unix://"))
    except OSError:
        return None
    return (status.st_uid, status.st_gid, status.st_mode & 0o777) if stat.S_ISSOCK(status.st_mode) else None


def _set_permissions(path: Path, permissions: tuple[int, int, int]) -> None:
    """Raises: OSError."""
    owner, group, mode = permissions
    # Without CAP_FOWNER, only the owner may change the mode.
    os.chown(path, os.geteuid(), group)
    os.chmod(path, mode)
    os.chown(path, owner, group)
