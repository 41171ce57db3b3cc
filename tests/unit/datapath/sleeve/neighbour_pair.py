"""Both ends of a tunnel, which probe each other in simulated time."""

import socket
from collections import Counter, deque
from collections.abc import Callable
from ipaddress import ip_address

from datapath.sleeve.control import Message, Path, SetTunnel
from datapath.sleeve.neighbour import (
    FASTDP,
    SLEEVE,
    STREAM,
    Neighbour,
)
from datapath.sleeve.probes import packet_format
from datapath.sleeve.probes.counters import Sent
from datapath.sleeve.probes.traffic_detection import LOOK_MS
from datapath.sleeve.stream import Stream
from tests.unit.datapath.sleeve.sleeve_pair import SECRET, SESSION

ADDRESSES = ("198.18.0.1", "198.18.0.2")
PORTS = (6783, 7783)
"""The port that each end listens on."""


class FakeKernel:
    """The packet counters of a host."""

    def __init__(self) -> None:
        self.packets, self.large_frames = Counter[int](), Counter[int]()
        self.is_broken = False

    def sent(self, short_ids: tuple[int, ...]) -> list[Sent]:
        if self.is_broken:
            raise PermissionError
        return [Sent(self.packets[number], self.large_frames[number]) for number in short_ids]

    def send(self, next_hop: int, count: int = 1, *, is_large: bool = False) -> None:
        self.packets[next_hop] += count
        self.large_frames[next_hop] += count * is_large


class End:
    """One end of a tunnel. It stands in for the worker."""

    def __init__(self, number: int, *, is_sealed: bool = True, incarnation: int = 1, now_ms: int = 0) -> None:
        config = SetTunnel(
            f"p{number}",
            SESSION,
            number == 0,
            9 - number,
            ADDRESSES[1 - number],
            PORTS[1 - number],
            is_sealed,
            True,
            1376,
            incarnation,
            0,
            0,
            0,
            PORTS[1] if number == 0 else 0,
        )
        self.address = ADDRESSES[number]
        self.me = Neighbour(config, SECRET, "127.0.0.1", PORTS[number], now_ms)
        self.reports: list[Message] = []
        self.out: list[tuple[str, bytes]] = []
        self.accepts_reports = True
        self.datagram_size_max = 1472
        """The size in bytes of the largest datagram that the path delivers."""
        self.stream_requests: list[int] = []
        self.padding = 0
        """The number of bytes by which messages were padded."""

    def send_by_stream(self, neighbour: Neighbour, body: bytes) -> None:
        self.out.append((STREAM, body))

    def request_stream(self, neighbour: Neighbour, now_ms: int) -> None:
        self.stream_requests.append(now_ms)

    def close_stream(self, neighbour: Neighbour, why: str, now_ms: int) -> None:
        stream = neighbour.stream
        assert stream is not None
        stream.close()
        neighbour.on_stream_end(stream, why, now_ms)

    def send_control(self, neighbour: Neighbour, body: bytes, size: int) -> None:
        self.padding += size
        if size <= self.datagram_size_max:
            self.out.append((SLEEVE, body))

    def write_frame(self, data: bytes) -> None:
        self.out.append((FASTDP, data))

    def report(self, message: Message) -> bool:
        if self.accepts_reports:
            self.reports.append(message)
        return self.accepts_reports

    def path(self, transport: str) -> Path | None:
        paths = [message for message in self.reports if isinstance(message, Path) and message.transport == transport]
        return paths[-1] if paths else None


Passes = Callable[[int, str, int], bool]


class World:
    def __init__(self, *, is_sealed: bool = True, round_trip_ms: int = 0) -> None:
        self.ends = (End(0, is_sealed=is_sealed), End(1, is_sealed=is_sealed))
        self.now_ms = 0
        self.sources = list(ADDRESSES)
        self.sent = [0, 0]
        """The number of bytes that each end has sent."""
        self.is_busy = True
        """Whether both ends keep sending large frames."""
        self._delay_ms = round_trip_ms // 2
        self._in_flight: deque[tuple[int, int, str, bytes]] = deque()
        """The time of arrival, the sender, the transport and the data."""

    def go_idle(self, passes: Passes = lambda *_: True) -> None:
        """Stop using the tunnel, so that the probe rate drops."""
        self.is_busy = False
        self.run(LOOK_MS, passes)
        for end in self.ends:
            end.me.record_usage(self.now_ms, is_used=False, has_large_frames=False)
        self.run(10_000, passes)
        self.sent = [0, 0]

    def run(self, duration_ms: int, passes: Passes = lambda *_: True) -> None:
        for _ in range(duration_ms // 25):
            self.now_ms += 25
            self.look()
            for end in self.ends:
                end.me.tick(self.now_ms, end)
            for number, end in enumerate(self.ends):
                other = self.ends[1 - number]
                sent, end.out = end.out, []
                if other.me.stream is None and end.me.stream is not None:
                    end.me.on_stream_end(end.me.stream, "closed by the other end", self.now_ms)
                self.sent[number] += sum(len(data) for _, data in sent)
                for transport, data in sent:
                    if passes(number, transport, len(data)):
                        self._in_flight.append((self.now_ms + self._delay_ms, number, transport, data))
                while self._in_flight and self._in_flight[0][0] <= self.now_ms:
                    self._deliver(*self._in_flight.popleft()[1:])

    def look(self) -> None:
        """Report the traffic to both ends, as the worker does before each tick."""
        if self.is_busy and self.now_ms % LOOK_MS == 0:
            for end in self.ends:
                end.me.record_usage(self.now_ms, is_used=True, has_large_frames=True)

    def _deliver(self, sender: int, transport: str, data: bytes) -> None:
        other = self.ends[1 - sender]
        if transport == FASTDP:
            parsed = packet_format.parse_frame(memoryview(data))
            assert parsed is not None
            assert other.me.take_fast_probe(ip_address(self.sources[sender]).packed, parsed[1], self.now_ms)
        elif transport == SLEEVE or other.me.stream is not None:
            other.me.handle_message(data, self.now_ms, other, by_stream=transport == STREAM)

    def connect_stream(self) -> None:
        """Connect the TCP stream that the first end has requested."""
        for end, connection in zip(self.ends, socket.socketpair(), strict=True):
            end.me.use_stream(Stream(connection, b"", self.now_ms), self.now_ms)

    def why(self, number: int, transport: str = FASTDP) -> str:
        path = self.ends[number].path(transport)
        assert path is not None
        assert path.is_up == (path.why == "")
        return path.why
