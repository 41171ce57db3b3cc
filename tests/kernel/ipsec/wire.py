"""Captures frames on a link with AF_PACKET, and injects frames that bypass the sender's firewall and IPsec policies."""

import socket
import struct
import threading
from dataclasses import dataclass

from tests.kernel.datapath_world import PORT, Namespace

ETH_P_ALL, ETH_P_IP, ETH_P_IPV6 = 3, 0x0800, 0x86DD
SO_RCVBUFFORCE = 33
ETHERNET, IPV4, IPV6 = 14, 20, 40
"""Header sizes in bytes."""
FRAMES_MAX = 20_000
"""The maximum number of frames that are stored. All are counted."""


@dataclass(frozen=True)
class Frame:
    """A frame with an IP packet without options."""

    data: bytes

    @property
    def is_ipv6(self) -> bool:
        return self.data[12:14] == ETH_P_IPV6.to_bytes(2, "big")

    @property
    def protocol(self) -> int:
        return self.data[ETHERNET + (6 if self.is_ipv6 else 9)]

    @property
    def source(self) -> str:
        return socket.inet_ntoa(self.data[ETHERNET + 12 : ETHERNET + 16])

    @property
    def is_plain(self) -> bool:
        """Whether the frame is unencrypted VXLAN."""
        to_port = struct.unpack_from("!H", self.data, ETHERNET + (IPV6 if self.is_ipv6 else IPV4) + 2)[0]
        return self.protocol == socket.IPPROTO_UDP and to_port == PORT

    @property
    def is_esp(self) -> bool:
        return self.protocol == socket.IPPROTO_ESP

    def changed(self, offset: int, value: bytes) -> bytes:
        """Return the frame with the bytes replaced at an offset within the IPv4 payload."""
        start = ETHERNET + IPV4 + offset
        return self.data[:start] + value + self.data[start + len(value) :]


class Sniffer:
    """Captures the frames on a host's device, starting at once."""

    def __init__(self, host: Namespace, device: str) -> None:
        self.frames: list[Frame] = []
        self.plain = self.esp = 0
        self._socket = host.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)))
        self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 24)
        self._socket.bind((device, ETH_P_ALL))
        self._socket.settimeout(0.1)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._capture)
        self._thread.start()

    def stop(self) -> Sniffer:
        """Capture the frames that are still in flight, and stop."""
        self._stopped.set()
        self._thread.join()
        self._socket.close()
        return self

    def has(self, text: bytes) -> bool:
        """Return whether a byte string appeared in plaintext on the link."""
        return any(text in frame.data for frame in self.frames)

    def _capture(self) -> None:
        while True:
            try:
                data, address = self._socket.recvfrom(1 << 17)
            except TimeoutError:
                if self._stopped.is_set():
                    return
                continue
            if address[1] not in (ETH_P_IP, ETH_P_IPV6) or len(data) < ETHERNET + IPV6 + 8:
                continue
            frame = Frame(data)
            self.plain += frame.is_plain
            self.esp += frame.is_esp
            if len(self.frames) < FRAMES_MAX:
                self.frames.append(frame)


def inject(host: Namespace, device: str, *frames: bytes) -> None:
    """Send frames from a host's device, bypassing its IPsec policies and firewall."""
    with host.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as sock:
        sock.bind((device, 0))
        for frame in frames:
            sock.send(frame)
