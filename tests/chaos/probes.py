"""Pings, connections and DNS queries from inside a container or a host.

The test opens its sockets in their network namespaces, because `docker exec` would cost a hundred times more CPU.
"""

import ctypes
import errno
import http.client
import json
import os
import re
import socket
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dnslib import QTYPE, RCODE, DNSRecord

from tests.support.timeouts import TIMEOUT_S

CLONE_NEWNET = 0x40000000
RESPONSE_TIMEOUT_S = 5.0
"""A packet or query is lost after this time, which is also the default of the C library's resolver."""
DENIED_TIMEOUT_S = 0.5
"""A connection that is not established in this time counts as denied."""
ECHO_REQUEST = bytes((8, 0, 0, 0, 0, 0, 0, 0))
"""The kernel fills in the identifier and the checksum. Docker allows such ICMP sockets in every container."""
CLOSED_PORT = 81
_LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True)
class Namespace:
    """The network and the files that a process sees. All methods raise OSError if it has exited."""

    process: Path
    """Its directory in a `/proc`."""

    @property
    def root(self) -> Path:
        return self.process / "root"

    def overlay_addresses(self) -> list[str]:
        """Return the addresses of its interfaces that are in the default ranges for containers."""
        return self._addresses(r"10\.[3-6]\d")

    def bridge_addresses(self) -> list[str]:
        """Return its addresses on Docker's bridges."""
        return self._addresses(r"172\.\d+")

    def _addresses(self, prefix: str) -> list[str]:
        routes = (self.process / "net/fib_trie").read_text()
        return sorted(set(re.findall(rf"({prefix}\.\d+\.\d+)\n\s+/32 host LOCAL", routes)))

    def ping(self, address: str) -> None:
        """Send one echo request, and wait for the reply. Raises: OSError."""
        with self.open_socket(socket.SOCK_DGRAM, socket.IPPROTO_ICMP) as sock:
            sock.sendto(ECHO_REQUEST, (address, 0))
            sock.recv(len(ECHO_REQUEST))

    def connects(self, address: str, port: int, timeout_s: float) -> bool:
        """Return whether a TCP connection is established in time, or refused in time if the port is `CLOSED_PORT`."""
        with self.open_socket(socket.SOCK_STREAM) as sock:
            sock.settimeout(timeout_s)
            return sock.connect_ex((address, port)) == (errno.ECONNREFUSED if port == CLOSED_PORT else 0)

    def resolve(self, name: str) -> list[str]:
        """Send one query to the first server in `resolv.conf`, and return the sorted addresses. Raises: OSError."""
        servers = re.findall(r"^nameserver (\S+)", (self.root / "etc/resolv.conf").read_text(), re.MULTILINE)
        if not servers:
            raise OSError("resolv.conf lists no server")
        with self.open_socket(socket.SOCK_DGRAM) as sock:
            sock.connect((servers[0], 53))
            sock.send(DNSRecord.question(name).pack())
            response = DNSRecord.parse(sock.recv(4096))
        if response.header.rcode not in (RCODE.NOERROR, RCODE.NXDOMAIN):
            raise OSError(RCODE[response.header.rcode])
        return sorted(str(record.rdata) for record in response.rr if record.rtype == QTYPE.A)

    def open_socket(self, kind: int, protocol: int = 0, family: int = socket.AF_INET) -> socket.socket:
        """Return a new socket with a timeout."""
        with open("/proc/thread-self/ns/net") as own, (self.process / "ns/net").open() as other:
            _enter(other.fileno())
            try:
                sock = socket.socket(family, kind, protocol)
            finally:
                _enter(own.fileno())
        sock.settimeout(RESPONSE_TIMEOUT_S)
        return sock


def get_json(path: Path, route: str) -> Any:
    """Return the response of an HTTP server on a Unix socket, which is any JSON. Raises: OSError."""
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect(str(path))
        connection.request("GET", route)
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise OSError(f"{path.name}: GET {route}: {response.status} {response.read()!r}")
        return json.load(response)


def _enter(namespace: int) -> None:
    if _LIBC.setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
