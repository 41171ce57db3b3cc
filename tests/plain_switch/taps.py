"""Packet sockets in every end and bystander. They send and receive raw frames, and show what was flooded."""

import errno
import select
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from tests.plain_switch.layout import BRIDGE, BYSTANDERS, ENDS, EXPOSED, Kind, device_of
from tests.plain_switch.network import Network

ETH_P_ALL = 3
SOL_PACKET, PACKET_AUXDATA, PACKET_IGNORE_OUTGOING = 263, 8, 23
AUXILIARY = struct.Struct("=16xHH")
"""`struct tpacket_auxdata`, with only the VLAN tag that the kernel has removed from a frame."""
CAPTURED_SIZE = 128
ETH_P_IP, ETH_P_ARP, ETH_P_IPV6 = b"\x08\x00", b"\x08\x06", b"\x86\xdd"
NEIGHBOUR_DISCOVERY = (135, 136, 137)
PROTOCOL_AT, ICMPV6_TYPE_AT = {ETH_P_IP: 23, ETH_P_IPV6: 20}, 54


@dataclass(frozen=True, slots=True)
class Capture:
    """The start of a frame that has reached a namespace."""

    receiver: str
    data: bytes
    tag: tuple[int, int]
    """The outer VLAN tag's TCI and type; zeros if there is none."""

    @property
    def destination(self) -> str:
        return self.data[:6].hex(":")

    @property
    def source(self) -> str:
        return self.data[6:12].hex(":")

    @property
    def is_to_group(self) -> bool:
        return bool(self.data[0] & 1)

    @property
    def protocol(self) -> int | None:
        """What an IP packet carries."""
        at = PROTOCOL_AT.get(self.data[12:14])
        return None if at is None else self.data[at]

    @property
    def is_address_resolution(self) -> bool:
        if self.protocol == socket.IPPROTO_ICMPV6:
            return self.data[ICMPV6_TYPE_AT] in NEIGHBOUR_DISCOVERY
        return self.data[12:14] == ETH_P_ARP


class Taps:
    """They stay open for all stories, because closing a packet socket takes many milliseconds."""

    def __init__(self, network: Network) -> None:
        self._sockets: dict[str, socket.socket] = {}
        self._names: dict[int, str] = {}
        self._poll = network.cleanup.enter_context(select.epoll())
        self._captures: list[Capture] = []
        for name in (*(name for name, end in ENDS.items() if end.kind != Kind.EXTERNAL), *BYSTANDERS):
            protocol = 0 if name in EXPOSED else socket.htons(ETH_P_ALL)
            sock = network.cleanup.enter_context(network[name].socket(socket.AF_PACKET, socket.SOCK_RAW, protocol))
            sock.setsockopt(SOL_PACKET, PACKET_AUXDATA, 1)
            sock.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
            if name in EXPOSED:
                sock.bind((BRIDGE, ETH_P_ALL))
            self._sockets[name], self._names[sock.fileno()] = sock, name
            self._poll.register(sock, select.EPOLLIN)

    def send(self, name: str, frame: bytes) -> None:
        try:
            self._sockets[name].sendto(frame, (device_of(name), 0))
        except OSError as error:
            # A veth pair reports a drop on its other end.
            if error.errno != errno.ENOBUFS:
                raise

    def captures(self) -> list[Capture]:
        """Return the frames since the last call of `clear`."""
        for fd, _ in self._poll.poll(0):
            self._captures += self._read(self._names[fd])
        return self._captures

    def clear(self) -> None:
        self.captures().clear()

    def _read(self, name: str) -> Iterator[Capture]:
        with suppress(BlockingIOError):
            while True:
                data, ancillary, _, (device, *_) = self._sockets[name].recvmsg(CAPTURED_SIZE, CAPTURED_SIZE)
                if device == device_of(name):
                    yield Capture(name, data, AUXILIARY.unpack(ancillary[0][2]))
