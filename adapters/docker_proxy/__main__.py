"""The proxy's process: `python -m adapters.docker_proxy OPTIONS SETUP`; its standard input is the socket to the agent.

It outlives the agent (`adapters/shared/children/control_socket.py`). When another process has its place it serves the
clients that it has until they are done, however long they follow a log; each of their requests that comes later goes to
the other one.
"""

from __future__ import annotations

import asyncio
import signal
import socket
import sys
from functools import partial
from pathlib import Path

from adapters.docker_proxy.attacher import Attacher
from adapters.docker_proxy.intercept import Interceptor
from adapters.docker_proxy.named_addresses import StaticAddresses
from adapters.docker_proxy.relay import Relay
from adapters.docker_proxy.stream import SecureStream, Stream, connect
from adapters.docker_proxy.watch import Watch
from adapters.shared.agent_client import Agent, AgentTimeouts
from adapters.shared.children.asyncio_service import HelperService, first_of
from adapters.shared.children.control_socket import Setup, connection_of_parent, setup_of
from adapters.shared.docker import proxy_addresses
from adapters.shared.docker.client import Docker
from adapters.shared.docker.proxy import STATIC_ADDRESSES_FILE, ProxyError, remove_path, tls_contexts
from adapters.shared.log import ChildLog
from adapters.shared.options.docker_proxy import ProxyOptions, from_text
from core.log_level import LogLevel

CLIENTS_MAX = 4096
"""Connections at once; each has two sockets and no buffer of its own. The agent has raised the limit of descriptors."""
KEEPALIVE_S = 60
PATIENCE = AgentTimeouts(away_s=60.0, answer_s=60.0, address_s=None)
"""A busy host may take half a minute to start an agent. Only `fail_if_stuck` ends the wait for an address."""

_log = ChildLog("proxy")
_note = _log.note


class Proxy:
    """All listeners of one host."""

    def __init__(self, options: ProxyOptions) -> None:
        """Take everything there is to know. Raises: ProxyError."""
        self._options = options
        self._clients: dict[asyncio.Task[None], None] = {}
        self._leaving = asyncio.Event()
        self._context, self._context_to_daemon = tls_contexts(options)

    async def run(self, agent: socket.socket, setup: Setup) -> None:
        """Serve until told to stop, or to leave the place to another one."""
        options = self._options
        listeners = setup.inherited()
        assert tuple(listeners) == options.listen, "the agent has opened them"
        agent_client = Agent(options.control, PATIENCE)
        # Requests that no user has made do not start a stopped daemon.
        watched = Docker(options.docker, self._context_to_daemon, only_if_running=True)
        attacher = Attacher(watched, agent_client, options, _note)
        named = StaticAddresses(watched, Path(options.shim).with_name(STATIC_ADDRESSES_FILE), _note)
        watch = Watch(watched, agent_client, attacher, named, _note)
        intercept = Interceptor(Docker(options.docker, self._context_to_daemon), attacher, options)
        service = HelperService(agent, setup, lambda: listeners, watch.begin_anew)
        accepting = [self._accept(one, intercept) for one in listeners.values()]
        self._publish(options.listen)
        service.begin()
        await first_of(*accepting, watch.run(), service.leaving.wait())
        await watch.close()
        for address, listener in listeners.items():
            listener.close()
            if not service.has_successor:
                remove_path(address)
        if not service.has_successor:
            self._publish(())
        self._leaving.set()
        await first_of(self._see_out(), service.ending.wait())
        for task in self._clients:
            task.cancel()
        await self._see_out()
        service.close()

    def _publish(self, addresses: tuple[str, ...]) -> None:
        try:
            proxy_addresses.publish(Path(self._options.control).parent, addresses)
        except OSError as error:
            _note(
                LogLevel.WARNING, f"cannot publish the proxy's addresses, so 'weave env' works only for root: {error}"
            )

    async def _see_out(self) -> None:
        while self._clients:
            await asyncio.wait(tuple(self._clients))

    async def _accept(self, listener: socket.socket, intercept: Interceptor) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, _ = await loop.sock_accept(listener)
            except OSError as error:
                # No descriptors left, or the client is gone already.
                _note(LogLevel.WARNING, f"cannot accept a client connection: {error}")
                await asyncio.sleep(0.1)
                continue
            if len(self._clients) >= CLIENTS_MAX:
                connection.close()
                continue
            task = asyncio.ensure_future(self._serve(connection, intercept))
            self._clients[task] = None
            task.add_done_callback(lambda done: self._clients.pop(done, None))

    async def _serve(self, connection: socket.socket, intercept: Interceptor) -> None:
        connection.setblocking(False)
        is_tcp = connection.family != socket.AF_UNIX
        if is_tcp:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A client that is gone shows by this only, when the daemon has nothing to tell it.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
        client = Stream(connection)
        if is_tcp and self._context is not None:
            client = secured = SecureStream(connection, self._context)
            try:
                await secured.handshake_tls()
            except OSError:
                # Nobody to tell: it may have been a look whether somebody is there.
                client.close()
                return
        to_daemon = partial(connect, self._options.docker, self._context_to_daemon)
        await Relay(client, to_daemon, intercept, self._leaving).run()


def main() -> int:
    """Serve; return the exit status."""
    # A terminal's interrupt is the agent's to handle.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    options, setup = from_text(sys.argv[1]), setup_of(sys.argv[2])
    _log.set_level(options.log_level)
    agent = connection_of_parent()
    try:
        asyncio.run(_main(options, agent, setup))
    except ProxyError as error:
        _note(LogLevel.ERROR, str(error))
        return 1
    return 0


async def _main(options: ProxyOptions, agent: socket.socket, setup: Setup) -> None:
    await Proxy(options).run(agent, setup)


if __name__ == "__main__":
    sys.exit(main())
