"""Opens the listening sockets of weavenet's DNS server, and keeps them in sync with the host's addresses.

The DNS server runs as a separate, unprivileged process, so the agent opens the sockets for it. There are three groups:

- Sockets on fixed addresses in a dedicated network namespace, for containers on the overlay network
  (`datapath/devices/dns_port.py`).
- Sockets on loopback, for the resolver of an exposed host (`host_resolver.py`).
- Sockets on the host's own addresses, for all other clients.

The sockets of a previous DNS server process are reused, so queries that arrive during a restart are queued, not lost.
"""

import os
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from adapters.agent.dns.host_addresses import HostAddresses, docker_address, has_other_server, host_addresses
from adapters.shared.dns.sockets import (
    SocketAddress,
    host_port_text,
    open_sockets,
    socket_address,
    socket_names,
)
from adapters.shared.options.dns import ServerOptions
from core.defaults import DNS_LOOPBACK_ADDRESS, DNS_NO_RECURSION_ADDRESS, DNS_PORT, DNS_SERVER_HOST_PORT

Pair = tuple[socket.socket, socket.socket]
FOR_HOST = (DNS_LOOPBACK_ADDRESS, DNS_SERVER_HOST_PORT)


class Namespace(Protocol):
    """The network namespace with the fixed addresses: `datapath/devices/dns_port.py`."""

    def adopt(self, inside: socket.socket) -> None:
        """Use the namespace of a socket instead of a new one. Raises: OSError."""

    def run[T](self, action: Callable[[], T]) -> T:
        """Return the result of `action` in the namespace. Raises: OSError."""


class Redirect(Protocol):
    """The rules that redirect queries to the sockets on the host: `datapath/firewall/dns_redirect.py`."""

    def is_supported(self) -> bool:
        """Return whether this host supports such rules."""

    def alarm(self) -> str:
        """Return why the rules could not be installed, or an empty string."""

    def ensure(self, hosts: tuple[str, ...], docker_bridge: str, docker_host: str) -> None:
        """Install the rules for exactly these addresses. Raises: OSError."""


class Listeners:
    """All sockets of the DNS server. Methods may block, and must not run concurrently.

    On the host's addresses, port 53 is normally left free for other DNS servers. Our sockets bind to another port, and
    nftables rules redirect queries from port 53 to that port (`datapath/firewall/dns_redirect.py`). An address on which
    another program listens on port 53 is skipped. Our sockets bind to port 53 itself only if the user has specified the
    address to listen on, or if nftables is unavailable.
    """

    def __init__(
        self,
        options: ServerOptions,
        fixed: tuple[str, ...],
        namespace: Namespace,
        redirect: Redirect,
        host: HostAddresses,
    ) -> None:
        """`fixed` are the addresses in the namespace."""
        self._options = options
        self._fixed = fixed
        self._namespace = namespace
        self._redirect = redirect
        self.host = host
        self._inherited_inodes: tuple[int, ...] = ()
        self._hosts: tuple[str, ...] = ()
        self._docker = ""
        self.sockets: Mapping[str, socket.socket] = {}
        """By name. A socket that is removed from here is closed when its last reference is dropped."""
        self.addresses: tuple[SocketAddress, ...] = ()
        """The addresses that clients query, with host addresses first."""
        self.problem = ""
        """Why the server does not listen on some address; empty if all is well."""
        self.has_only_yielded = False
        """Each of those addresses is left to another DNS server."""
        self.should_serve_host = False
        """Whether `update` opens the sockets at `FOR_HOST`."""

    def inherit(self, sockets: Mapping[str, socket.socket]) -> None:
        """Adopt the sockets and the network namespace of a previous DNS server process. Raises: OSError."""
        self.sockets = sockets
        self.should_serve_host = self.serves_host
        self._inherited_inodes = tuple(os.fstat(sock.fileno()).st_ino for sock in sockets.values())
        for host in self._fixed[:1]:
            if inside := sockets.get(socket_names((host, DNS_PORT))[0]):
                self._namespace.adopt(inside)

    @property
    def serves_host(self) -> bool:
        """Whether the sockets at `FOR_HOST` are open."""
        return all(name in self.sockets for name in socket_names(FOR_HOST))

    @property
    def needs_polling(self) -> bool:
        """Whether the result of `update` can change without a change of an address."""
        return bool(self._hosts or self._docker or self.problem or self._redirect.alarm())

    def update(self, *, is_serving: bool, has_new_addresses: bool) -> None:
        """Reconcile the sockets with the host's addresses, which are read again if they may be new. Raises: OSError.

        Queries are redirected only once the server `is_serving`; until then a previous one may be serving port 53.
        """
        options = self._options
        if has_new_addresses:
            self._hosts, self._docker = host_addresses(options, self.host), docker_address(options, self.host)
        hosts, docker = self._hosts, self._docker
        is_redirected = bool(hosts) and not options.host and options.port == DNS_PORT and self._redirect.is_supported()
        sockets, addresses, problems = dict[str, socket.socket](), list[SocketAddress](), list[str]()
        yielded = 0
        for host in (*hosts, *self._fixed):
            queried = bound = (host, DNS_PORT if host in self._fixed else options.port)
            if is_redirected and host in hosts:
                bound = (host, DNS_SERVER_HOST_PORT)
                if has_other_server(host, self._inherited_inodes):
                    problems.append(f"{host_port_text(queried)}: Address already in use")
                    yielded += 1
                    continue
            try:
                sockets.update(zip(socket_names(bound), self._pair(bound), strict=True))
            except OSError as error:
                problems.append(f"{host_port_text(bound)}: {os.strerror(error.errno or 0)}")
                continue
            if host != DNS_NO_RECURSION_ADDRESS:
                addresses.append(queried)
        if self.should_serve_host:
            try:
                sockets.update(zip(socket_names(FOR_HOST), self._pair(FOR_HOST), strict=True))
            except OSError as error:
                problems.append(f"{host_port_text(FOR_HOST)}: {os.strerror(error.errno or 0)}")
        self.sockets, self.addresses, self.problem = sockets, tuple(addresses), "; ".join(problems)
        self.has_only_yielded = 0 < yielded == len(problems)
        if is_serving:
            redirected = tuple(host for host, _ in addresses if is_redirected and host in hosts)
            # Docker's containers reach any address of the host.
            usable = (host for host in hosts if ":" not in host and not host.startswith("127."))
            self._redirect.ensure(redirected, options.docker_bridge, docker and next(usable, docker))

    def close(self) -> None:
        """Close this process's descriptors. The worker has its own."""
        for sock in self.sockets.values():
            sock.close()

    def _pair(self, address: SocketAddress) -> Pair:
        udp, tcp = map(self.sockets.get, socket_names(address))
        if udp is not None and tcp is not None and not _has_new_interface(address, udp):
            return udp, tcp
        if address[0] in self._fixed:
            return self._namespace.run(partial(open_sockets, address, may_be_missing=True))
        return open_sockets(address, may_be_missing=address == FOR_HOST)


def _has_new_interface(address: SocketAddress, sock: socket.socket) -> bool:
    """Return whether the interface of a link-local address was replaced. The socket still belongs to the old one."""
    number = sock.getsockname()[3] if "%" in address[0] else 0
    try:
        return bool(number) and number != socket_address(address)[-1]
    except OSError:
        return True
