"""Reads this host's upstream DNS servers from `resolv.conf`, and reloads the file when it changes.

The options in the file are ignored, because they apply to stub resolvers. `adapters/dns_server/upstream.py` decides
the order and timeouts of queries.

Source: resolv.conf(5), glibc's resolv/res_init.c, and OpenBSD's resolv.conf(5) for `[address]:port`.
"""

import ipaddress
import re
import socket
import stat
from collections.abc import Collection
from pathlib import Path

from core.defaults import DNS_PORT
from core.ordered_set import OrderedSet

CHECK_MS = 1_000
"""How often the file is checked for changes."""
SERVERS_MAX = 16
"""Resolvers use only three."""
SIZE_MAX = 65_536
"""Bytes of the file that are read."""
LOCAL = (("127.0.0.1", DNS_PORT),)
"""The server that is used if the file lists none or does not exist."""
DOCKERS_FILES = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
"""The files from which Docker takes the DNS servers of its containers. Source: libnetwork, `resolvconf.Path`."""
_NAMESERVER = re.compile(r"\s*nameserver\s+([^\s;#]+)")


class ResolvConf:
    """The servers in one file, which may change at any time."""

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._checked_ms = -CHECK_MS
        self._known: tuple[int, int, int] | None = None
        self._emptied: tuple[int, int, int] | None = None
        self._servers: tuple[tuple[str, int], ...] = ()

    def servers(self, now_ms: int, own: Collection[tuple[str, int]]) -> tuple[tuple[str, int], ...]:
        """Return the servers' addresses and ports in order, excluding `own`, our listening addresses. Never raises.

        Anything but a regular file, such as /dev/null, lists no servers. If the file was deleted, its last content
        still applies.
        """
        if now_ms - self._checked_ms >= CHECK_MS:
            self._checked_ms = now_ms
            self._read()
        return tuple(server for server in self._servers if server not in own)

    def _read(self) -> None:
        try:
            status = self._path.stat()
            state = (status.st_mtime_ns, status.st_ino, status.st_size)
            if state == self._known:
                return
            servers: tuple[tuple[str, int], ...] = ()
            if stat.S_ISREG(status.st_mode):
                with self._path.open("rb") as file:
                    servers = servers_of(file.read(SIZE_MAX))
                if not servers and self._servers and state != self._emptied:
                    # Another program may be rewriting the file at this moment.
                    self._emptied = state
                    return
                servers = servers or LOCAL
            self._known, self._servers = state, servers
        except OSError:
            self._servers = self._servers or LOCAL


def servers_of_docker() -> tuple[str, ...]:
    """Return the addresses of the host's DNS servers that a Docker container queries over its bridge. Never raises."""
    servers = (address for path in DOCKERS_FILES for address, _ in ResolvConf(path).servers(0, ()))
    addresses = (ipaddress.ip_address(address.partition("%")[0]) for address in servers)
    return tuple(dict.fromkeys(str(address) for address in addresses if not address.is_loopback))


def servers_of(content: bytes) -> tuple[tuple[str, int], ...]:
    """Return the addresses and ports of the servers in the content of a file, in order."""
    # Comments may contain any bytes, and nobody would see a message about them.
    text = content.decode("utf-8-sig", "replace")
    servers: OrderedSet[tuple[str, int]] = OrderedSet()
    for line in text.splitlines():
        match = _NAMESERVER.match(line)
        if match:
            try:
                servers.add(_server(match[1]))
            except ValueError, OSError:
                continue
    return tuple(servers)[:SERVERS_MAX]


def _server(text: str) -> tuple[str, int]:
    """Parse a server's address and port. Raises: ValueError, OSError."""
    host, port = text, DNS_PORT
    if text.startswith("["):
        host, _, digits = text[1:].partition("]:")
        port = int(digits)
    if not 0 < port < 65_536:
        raise ValueError(f"{port} is no port")
    # Resolvers accept short forms such as 127.1, too.
    return str(ipaddress.ip_address(host)) if ":" in host else socket.inet_ntoa(socket.inet_aton(host)), port
