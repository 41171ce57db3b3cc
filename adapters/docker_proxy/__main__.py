"""Entry point of the Docker API proxy: `python -m adapters.docker_proxy OPTIONS SETUP`.

Standard input is the connection to the agent. The process outlives agent restarts
(`adapters/shared/children/control_socket.py`). When a new process replaces it, it drains: requests in progress, such as
`docker logs -f`, may take as long as they need, and each client's next request goes to the new process.
"""

import asyncio
import signal
import socket
import sys
from functools import partial
from pathlib import Path

from adapters.docker_proxy.attacher import Attacher
from adapters.docker_proxy.buffered_socket import SecureStream, Stream, connect
from adapters.docker_proxy.event_watcher import Watch
from adapters.docker_proxy.intercept import Interceptor
from adapters.docker_proxy.relay import Relay
from adapters.docker_proxy.static_addresses import StaticAddresses
from adapters.shared.agent_client import Agent, AgentTimeouts
from adapters.shared.children.asyncio_service import HelperService, first_of
from adapters.shared.children.control_socket import Setup, connection_of_parent, setup_of
from adapters.shared.clock import until_tick_s
from adapters.shared.docker import proxy_addresses
from adapters.shared.docker.client import Docker
from adapters.shared.docker.proxy import STATIC_ADDRESSES_FILE, ProxyError, remove_path, tls_contexts
from adapters.shared.http_client import RequestError
from adapters.shared.jobs import keep_running
from adapters.shared.log import ChildLog
from adapters.shared.options.docker_proxy import ProxyOptions, from_text
from core.log_level import LogLevel
from core.ordered_set import OrderedSet

CLIENTS_MAX = 4096
"""Maximum concurrent clients, each with two sockets and no buffer. The agent has raised RLIMIT_NOFILE for them."""
KEEPALIVE_S = 60
ADDRESSES_S = 3
"""How often the agent is asked whether the address of a container has changed."""
AGENT_TIMEOUTS = AgentTimeouts(restart_s=60.0, answer_s=60.0, address_s=None)
"""A busy host may take 30 s to start an agent. Address requests have no timeout; `fail_if_stuck` cancels them."""

_log = ChildLog("proxy")
_write_log = _log.write


class Proxy:
    """Accepts clients on all listen addresses, and runs the event watcher."""

    def __init__(self, options: ProxyOptions) -> None:
        """Load the TLS certificates. Raises: ProxyError."""
        self._options = options
        self._clients: OrderedSet[asyncio.Task[None]] = OrderedSet()
        self._leaving = asyncio.Event()
        self._context, self._context_to_daemon = tls_contexts(options)

    async def run(self, agent: socket.socket, setup: Setup) -> None:
        """Serve until the agent stops or replaces this process, then drain the clients."""
        options = self._options
        listeners = setup.inherited()
        assert tuple(listeners) == options.listen, "the agent has opened them"
        agent_client = Agent(options.control, AGENT_TIMEOUTS)
        # Background requests must not socket-activate a stopped daemon.
        docker = Docker(options.docker, self._context_to_daemon, only_if_running=True)
        attacher = Attacher(docker, agent_client, options, _write_log)
        static_addresses = StaticAddresses(docker, Path(options.shim).with_name(STATIC_ADDRESSES_FILE), _write_log)
        watch = Watch(docker, agent_client, attacher, static_addresses, _write_log)
        intercept = Interceptor(Docker(options.docker, self._context_to_daemon), attacher, options)
        service = HelperService(agent, setup, lambda: listeners, watch.resync_all)
        service.report_job_failures(_write_log)
        accepting = [self._accept(listener, intercept) for listener in listeners.values()]
        self._publish(options.listen)
        service.begin()
        following = keep_running("updating /etc/hosts of containers", partial(_follow_addresses, attacher))
        await first_of(*accepting, watch.run(), following, service.leaving.wait())
        await watch.close()
        for address, listener in listeners.items():
            listener.close()
            if not service.has_successor:
                remove_path(address)
        if not service.has_successor:
            self._publish(())
        self._leaving.set()
        await first_of(self._drain(), service.ending.wait())
        for task in self._clients:
            task.cancel()
        await self._drain()
        service.close()

    def _publish(self, addresses: tuple[str, ...]) -> None:
        try:
            proxy_addresses.publish(Path(self._options.control).parent, addresses)
        except OSError as error:
            _write_log(
                LogLevel.WARNING, f"cannot publish the proxy's addresses, so 'weave env' works only for root: {error}"
            )

    async def _drain(self) -> None:
        while self._clients:
            await asyncio.wait(tuple(self._clients))

    async def _accept(self, listener: socket.socket, intercept: Interceptor) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, _ = await loop.sock_accept(listener)
            except OSError as error:
                # The process is out of file descriptors, or the client has already disconnected.
                _write_log(LogLevel.WARNING, f"cannot accept a client connection: {error}")
                await asyncio.sleep(0.1)
                continue
            if len(self._clients) >= CLIENTS_MAX:
                connection.close()
                continue
            task = asyncio.ensure_future(self._serve(connection, intercept))
            self._clients.add(task)
            task.add_done_callback(lambda done: self._clients.pop(done, None))

    async def _serve(self, connection: socket.socket, intercept: Interceptor) -> None:
        connection.setblocking(False)
        is_tcp = connection.family != socket.AF_UNIX
        if is_tcp:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # Keepalives are the only way to detect a dead client while the daemon sends it nothing.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
        client = Stream(connection)
        if is_tcp and self._context is not None:
            client = secured = SecureStream(connection, self._context)
            try:
                await secured.handshake_tls()
            except OSError:
                # Not logged, because port scans and health checks also fail the handshake.
                client.close()
                return
        to_daemon = partial(connect, self._options.docker, self._context_to_daemon)
        await Relay(client, to_daemon, intercept, self._leaving).run()


async def _follow_addresses(attacher: Attacher) -> None:
    while True:
        await asyncio.sleep(until_tick_s(ADDRESSES_S))
        try:
            await attacher.follow_addresses()
        except RequestError as error:
            _write_log(LogLevel.DEBUG, f"cannot check the addresses of containers, will retry: {error}")


def main() -> int:
    """Run the proxy; return the exit status."""
    # Only the agent handles Ctrl-C.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    options, setup = from_text(sys.argv[1]), setup_of(sys.argv[2])
    _log.set_level(options.log_level)
    agent = connection_of_parent()
    try:
        asyncio.run(_main(options, agent, setup))
    except ProxyError as error:
        _write_log(LogLevel.ERROR, str(error))
        return 1
    return 0


async def _main(options: ProxyOptions, agent: socket.socket, setup: Setup) -> None:
    await Proxy(options).run(agent, setup)


if __name__ == "__main__":
    sys.exit(main())
