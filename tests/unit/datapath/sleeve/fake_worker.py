"""A fake worker for the frame sender and the frame receiver."""

from datapath.sleeve.decoder import ReceiveState
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.sockets import Address


class FakeWorker:
    """A fake worker that records the callbacks from the sender and the receiver."""

    def __init__(self) -> None:
        self.untagged: list[bytes] = []
        self.connected: list[Address] = []
        self.icmp_errors: list[bytes] = []
        self.time_ms = 0

    def write_frame(self, data: bytes) -> None:
        self.icmp_errors.append(data)

    def take_untagged(self, view: memoryview) -> None:
        self.untagged.append(bytes(view))

    def handle_message(self, receiving: ReceiveState, body: bytes) -> None:
        raise AssertionError("unexpected control message")

    def connect(self, neighbour: Neighbour, remote: Address, local: str) -> None:
        self.connected.append(remote)

    def now_ms(self) -> int:
        return self.time_ms
