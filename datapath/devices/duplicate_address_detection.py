"""Duplicate address detection: probes the container network for an address before it is assigned.

The agent calls `Prober.probe`, polls `fileno`, and collects the replies with `read`.

Probes are sent from the bridge with an unspecified source address. They therefore update no neighbour caches, and Linux
replies only for its own addresses, never as a proxy. Replies go to the bridge's MAC address (ARP) or to all nodes
(NDP).
Source: RFC 5227 §2.1.1, RFC 4862 §5.4.2.
"""

import ipaddress
import select
import socket
import struct
from collections.abc import Iterable, Iterator

from datapath.devices.gratuitous_arp import ETHERTYPE_ARP, ETHERTYPE_IPV6, HOP_LIMIT, ICMPV6, checksum
from datapath.socket_filter import attach_filter

SOLICITATION, ADVERTISEMENT = 135, 136
ARP_REPLY = 2
"""The ARP operation of a reply."""
RECEIVE_SIZE = 256
"""Buffer size in bytes; both kinds of replies fit."""
READS_MAX = 512
"""Maximum replies read in one call."""
ARP_REPLIES = ((0x28, 0, 0, 20), (0x15, 0, 1, ARP_REPLY), (0x06, 0, 0, RECEIVE_SIZE), (0x06, 0, 0, 0))
"""Socket filter in classic BPF: load two bytes, compare them, accept or drop. Without it, every ARP request on the
network would wake the agent."""
ADVERTISEMENTS = (
    *((0x30, 0, 0, 20), (0x15, 0, 3, ICMPV6)),
    *((0x30, 0, 0, 54), (0x15, 0, 1, ADVERTISEMENT)),
    *((0x06, 0, 0, RECEIVE_SIZE), (0x06, 0, 0, 0)),
)
"""The same for neighbour advertisements; compares two single bytes."""

Ip = ipaddress.IPv4Address | ipaddress.IPv6Address


class Prober:
    """Sends probes from one bridge and reads the replies. Sockets are opened on first use, and reopened if the bridge
    is recreated."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._epoll = select.epoll()
        self._sockets: dict[int, socket.socket] = {}
        self._index = 0
        self._mac = b""

    def fileno(self) -> int:
        """Return a descriptor that is readable when there are replies."""
        return self._epoll.fileno()

    def close(self) -> None:
        """Close all descriptors."""
        self._close_sockets()
        self._epoll.close()

    def probe(self, addresses: Iterable[Ip]) -> None:
        """Send a request for each address. Raises: OSError."""
        if socket.if_nametoindex(self._bridge) != self._index:
            self._close_sockets()
            self._open()
        for address in addresses:
            kind = ETHERTYPE_ARP if address.version == 4 else ETHERTYPE_IPV6
            self._sockets[kind].send(probe(self._mac, address))

    def read(self) -> Iterator[tuple[Ip, str]]:
        """Yield address and MAC address of each reply that has arrived; invalid replies are skipped."""
        for kind, sock in tuple(self._sockets.items()):
            for _ in range(READS_MAX):
                try:
                    frame = sock.recv(RECEIVE_SIZE)
                except OSError:
                    # There are no more replies, or the bridge is gone.
                    break
                reply = parse(kind, frame)
                if reply is not None:
                    yield reply

    def _open(self) -> None:
        self._index = socket.if_nametoindex(self._bridge)
        for kind, program in ((ETHERTYPE_ARP, ARP_REPLIES), (ETHERTYPE_IPV6, ADVERTISEMENTS)):
            sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
            self._sockets[kind] = sock
            attach_filter(sock, program)
            sock.bind((self._bridge, kind))
            self._mac = sock.getsockname()[4]
            self._epoll.register(sock.fileno(), select.EPOLLIN)

    def _close_sockets(self) -> None:
        for sock in self._sockets.values():
            sock.close()
        self._sockets.clear()
        self._index = 0


def probe(mac: bytes, address: Ip) -> bytes:
    """Return an ARP probe or a neighbour solicitation for an address."""
    if isinstance(address, ipaddress.IPv4Address):
        ethernet = b"\xff" * 6 + mac + struct.pack("!H", ETHERTYPE_ARP)
        return ethernet + struct.pack("!HHBBH6s4s6s4s", 1, 0x0800, 6, 4, 1, mac, bytes(4), bytes(6), address.packed)
    # The solicited-node multicast group (RFC 4291 §2.7.1).
    group = bytes.fromhex("ff0200000000000000000001ff") + address.packed[-3:]
    message = struct.pack("!BBHI", SOLICITATION, 0, 0, 0) + address.packed
    pseudo = bytes(16) + group + struct.pack("!II", len(message), ICMPV6)
    message = message[:2] + struct.pack("!H", checksum(pseudo + message)) + message[4:]
    packet = struct.pack("!IHBB", 6 << 28, len(message), ICMPV6, HOP_LIMIT) + bytes(16) + group + message
    return b"\x33\x33" + group[-4:] + mac + struct.pack("!H", ETHERTYPE_IPV6) + packet


def parse(kind: int, frame: bytes) -> tuple[Ip, str] | None:
    """Return address and MAC address of a reply; None for any other frame."""
    mac = frame[6:12].hex(":")
    if kind == ETHERTYPE_ARP and len(frame) >= 42 and frame[20:22] == b"\x00\x02":
        return ipaddress.IPv4Address(frame[28:32]), mac
    if kind == ETHERTYPE_IPV6 and len(frame) >= 78 and frame[20] == ICMPV6 and frame[54] == ADVERTISEMENT:
        return ipaddress.IPv6Address(frame[62:78]), mac
    return None
