"""A container that takes no part in a test's traffic, and reports the unicast frames for others that reach it."""

import contextlib
import socket

from datapath.netns import run_in

ETH_P_ALL = 3


class Bystander:
    """Captures on `ethwe` in a network namespace."""

    def __init__(self, netns: str) -> None:
        self._capture = run_in(netns, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
        run_in(netns, lambda: self._capture.bind(("ethwe", ETH_P_ALL)))
        self._capture.setblocking(False)

    def close(self) -> None:
        self._capture.close()

    def overheard(self) -> list[str]:
        """Return the destination MAC addresses of the frames for others since the last call, each once."""
        destinations = []
        with contextlib.suppress(BlockingIOError):
            while True:
                frame, (_, _, kind, *_) = self._capture.recvfrom(6)
                if kind == socket.PACKET_OTHERHOST:
                    destinations.append(frame.hex(":"))
        return list(dict.fromkeys(destinations))
