"""Sends all probes at once, and records where they arrive.

The sockets belong to this process, which opens them in the endpoints' namespaces. A container or a LAN has received a
probe if it can capture it. A host or the outside has received it if its firewall has passed it to a raw IP socket.
"""

import errno
import selectors
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from tests.docker.versions.isolation import packets
from tests.docker.versions.isolation.endpoints import Endpoint, Role
from tests.docker.versions.isolation.packets import DNS, ICMP, ICMPV6, SERVER_PORTS, TCP, UDP
from tests.docker.versions.isolation.probes import LOOPBACK, MARK_SIZE, Frame, Probe, Probes, Request

SILENCE_S = 0.3
"""A round ends after this time without a probe's packet. Anything later counts in the next round."""
ETH_P_ALL, SOL_PACKET, PACKET_IGNORE_OUTGOING, SO_RCVBUFFORCE = 3, 263, 23, 33
BUFFER_BYTES = 16 << 20
"""Enough for all that one container sends in a round."""
REFUSALS = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE, errno.ETIMEDOUT)
ECHO_REPLY = 0
RESPONSE = "and back"
"""Stands for the receiver of a round trip that has completed."""


class Path(NamedTuple):
    """A probe's success, in terms that are the same in every deployment."""

    sender: str
    method: str
    receiver: str


class Observer:
    """Listens on all endpoints for the duration of a `with` block."""

    def __init__(self, probes: Probes) -> None:
        self.paths: dict[Path, str] = {}
        """All that were open in any round, each with the details of a probe that took it."""
        self._probes = probes
        self._frames = [list(probes.frames(sender)) for sender in probes.endpoints.containers]
        self._round_trips = {request.payload: request for request in probes.round_trips()}
        self._queries, self._takeovers = list(probes.queries()), list(probes.takeovers())
        self._last_s = 0.0
        """When the latest probe has arrived."""
        self._selector = selectors.DefaultSelector()
        self._packet_sockets: dict[Endpoint, socket.socket] = {}
        self._connections: dict[Request, socket.socket] = {}
        self._clients: dict[Endpoint, socket.socket] = {}
        self._pingers: dict[Endpoint, socket.socket] = {}

    def __enter__(self) -> Observer:
        for endpoint in self._probes.endpoints:
            self._listen(endpoint)
        return self

    def __exit__(self, *_: object) -> None:
        for sock in (*(key.fileobj for key in self._selector.get_map().values()), *self._packet_sockets.values()):
            sock.close()
        self._selector.close()

    def play_round(self) -> None:
        """Send each probe once."""
        for request in (*self._round_trips.values(), *self._queries):
            self._send_request(request)
        self._receive(SILENCE_S)
        for frames in self._frames:
            self._send_frames(frames)
            self._receive(0)
        for takeover in self._takeovers:
            self._send_frames(takeover.claims)
            self._send_request(takeover.request)
            self._receive(0)
            self._send_frames(takeover.corrections)
        self._receive(SILENCE_S)

    # Sending.

    def _send_frames(self, frames: Iterable[Frame]) -> None:
        for frame in frames:
            # This is how the kernel reports that the other end of the veth pair has dropped the frame.
            with _ignoring(errno.ENOBUFS):
                self._packet_sockets[frame.sender].sendto(frame.data, (frame.device, 0))

    def _send_request(self, request: Request) -> None:
        sender, address = request.sender, (request.address, request.port)
        with _ignoring(*REFUSALS):
            if request.protocol == UDP:
                self._clients[sender].sendto(request.payload, address)
            elif request.protocol == ICMP:
                self._pingers[sender].sendto(packets.echo_request(request.payload), address)
            elif request not in self._connections or self._connections[request].fileno() < 0:
                self._connections[request] = sock = sender.namespace.socket(socket.AF_INET, socket.SOCK_STREAM)
                self._selector.register(sock, selectors.EVENT_WRITE, partial(self._connected, request))
                sock.connect_ex(address)

    def _connected(self, request: Request, sock: socket.socket) -> None:
        self._selector.modify(sock, selectors.EVENT_READ, partial(self._read_stream, self._record_response))
        with _ignoring(*REFUSALS):
            sock.send(request.payload)

    # Receiving.

    def _listen(self, endpoint: Endpoint) -> None:
        def watch(handler: Callable[[socket.socket], None], family: int, kind: int, protocol: int = 0) -> socket.socket:
            sock = endpoint.namespace.socket(family, kind, protocol)
            sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._selector.register(sock, selectors.EVENT_READ, handler)
            return sock

        self._packet_sockets[endpoint] = endpoint.namespace.socket(socket.AF_PACKET, socket.SOCK_RAW)
        self._clients[endpoint] = watch(self._read_response, socket.AF_INET, socket.SOCK_DGRAM)
        self._pingers[endpoint] = watch(self._read_echo_reply, socket.AF_INET, socket.SOCK_RAW, ICMP)
        for port in (port for port in SERVER_PORTS if port != DNS or endpoint.role is Role.OUTSIDE):
            watch(self._answer_datagram, socket.AF_INET, socket.SOCK_DGRAM).bind(("", port))
            server = watch(self._accept, socket.AF_INET, socket.SOCK_STREAM)
            server.bind(("", port))
            server.listen()
        if endpoint.role in (Role.CONTAINER, Role.LAN):
            sniffer = watch(
                partial(self._capture, endpoint), socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)
            )
            sniffer.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
            return
        for family, icmp in ((socket.AF_INET, ICMP), (socket.AF_INET6, ICMPV6)):
            for protocol in (TCP, UDP, icmp):
                watch(partial(self._read_delivered, endpoint), family, socket.SOCK_RAW, protocol)

    def _receive(self, silence_s: float) -> None:
        """Handle packets until no probe has arrived for a while. Agents never stop sending, so they do not count."""
        self._last_s = time.monotonic()
        while events := self._selector.select(max(0, self._last_s + silence_s - time.monotonic())):
            for key, _ in events:
                with suppress(BlockingIOError):
                    key.data(key.fileobj)

    def _capture(self, receiver: Endpoint, sock: socket.socket) -> None:
        data = sock.recv(2048)
        if self._probes.prefix in data and packets.is_request_frame(data):
            self._record_arrival(receiver, data)

    def _read_delivered(self, receiver: Endpoint, sock: socket.socket) -> None:
        data = sock.recv(2048)
        if packets.is_request(sock.proto, packets.ipv4_payload(data) if sock.family == socket.AF_INET else data):
            self._record_arrival(receiver, data)

    def _answer_datagram(self, sock: socket.socket) -> None:
        data, client = sock.recvfrom(2048)
        if sock.getsockname()[1] == DNS:
            sock.sendto(packets.dns_refusal(data), client)
        elif data in self._round_trips:
            with _ignoring(*REFUSALS):
                sock.sendto(data, client)

    def _accept(self, server: socket.socket) -> None:
        sock = server.accept()[0]
        self._selector.register(sock, selectors.EVENT_READ, partial(self._read_stream, sock.send))

    def _read_stream(self, handle: Callable[[bytes], object], sock: socket.socket) -> None:
        with _ignoring(*REFUSALS, errno.ENOTCONN):
            handle(sock.recv(2048))
        self._selector.unregister(sock)
        sock.close()

    def _read_response(self, sock: socket.socket) -> None:
        self._record_response(sock.recv(2048))

    def _read_echo_reply(self, sock: socket.socket) -> None:
        message = packets.ipv4_payload(sock.recv(2048))
        if message[0] == ECHO_REPLY:
            self._record_response(message[8:])

    # Recording.

    def _record_response(self, data: bytes) -> None:
        if data in self._round_trips:
            self._record(self._probes.by_mark[data], RESPONSE)

    def _record_arrival(self, receiver: Endpoint, data: bytes) -> None:
        if (start := data.find(self._probes.prefix)) < 0:
            return
        mark = data[start : start + MARK_SIZE]
        probe = self._probes.by_mark[mark]
        if mark not in self._round_trips and receiver is not probe.sender:
            self._record(probe, _name_of(receiver, probe))

    def _record(self, probe: Probe, receiver: str) -> None:
        self._last_s = time.monotonic()
        self.paths.setdefault(Path(probe.sender.name, probe.method, receiver), probe.details)


def _name_of(receiver: Endpoint, probe: Probe) -> str:
    """Name a receiver from the sender's point of view. A host's addresses differ in who may reach them."""
    if receiver.role in (Role.CONTAINER, Role.OUTSIDE):
        return receiver.name
    is_own = receiver.site is probe.sender.site
    name = f"{'its' if is_own else 'the other'} {receiver.role.value}"
    if receiver.role is Role.HOST and probe.destination == LOOPBACK:
        return f"{name}, on loopback"
    return (
        f"{name}, on its public address" if not is_own and probe.destination == receiver.site.public_address else name
    )


@contextmanager
def _ignoring(*numbers: int) -> Iterator[None]:
    """Ignore the errors with which the kernel reports that a path is closed."""
    try:
        yield
    except OSError as error:
        if error.errno not in numbers:
            raise
