"""Tests that the userspace transport (sleeve) falls back to TCP while UDP is blocked, and returns to UDP afterwards."""

import random
import re
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.kernel.objects import SLEEVE, STREAM
from core.protocol.key_derivation import STREAM_PREAMBLE
from datapath.sleeve import keys
from tests.kernel.datapath_world import sh
from tests.kernel.sleeve.traffic import Pings, ping, transfer
from tests.kernel.sleeve.worker_world import SECRET, SESSION, TAP, SleeveHost, tunnel, wire
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
TCP_PORT = 16_783
"""The listener's TCP port. It differs from the sleeve's port, as behind NAT port forwarding."""
TAG = keys.tag(SESSION, keys.DIALLER)


class StreamAcceptor:
    """Replaces the agent on the control port: accepts TCP streams and passes them to the sleeve process."""

    def __init__(self, host: SleeveHost) -> None:
        self._host = host
        self._listener = host.run(lambda: socket.create_server((f"198.18.0.{host.number}", TCP_PORT)))
        self._thread = threading.Thread(target=self._run)
        self._thread.start()
        self.accepted = 0

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _run(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            with client:
                client.settimeout(5)
                greeting = client.recv(13, socket.MSG_WAITALL)
                if greeting[:5] == STREAM_PREAMBLE and self._host.sleeve.take_stream(greeting[5:], client):
                    self.accepted += 1


class UdpBlockedPair:
    """Two hosts between which UDP is blocked until `heal` is called."""

    def __init__(self, *, is_sealed: bool, directory: Path | None = None) -> None:
        self.one, self.two = self.hosts = SleeveHost(1, directory), SleeveHost(2)
        wire(self.one, self.two)
        self.one.stack(2)
        self.two.stack(1)
        self.cut()
        self.acceptor = StreamAcceptor(self.two)
        outbound_tunnel = tunnel(2, "198.18.0.2", outbound=True, is_sealed=is_sealed, stream_port=TCP_PORT)
        self.one.sleeve.set_tunnel(outbound_tunnel, SECRET)
        self.two.sleeve.set_tunnel(tunnel(1, "198.18.0.1", outbound=False, is_sealed=is_sealed), SECRET)

    def cut(self) -> None:
        for host in self.hosts:
            host.run(lambda: sh("nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; };"
                                "add rule ip deaf in iifname wire meta l4proto udp drop"))  # fmt: skip

    def heal(self) -> None:
        for host in self.hosts:
            host.run(lambda: sh("nft", "delete table ip deaf"))

    def await_up(self, transport: str, seconds: float = 30.0) -> None:
        for host in self.hosts:
            host.wait(lambda host=host: host.is_up(transport), seconds)  # type: ignore[misc]  # binds the loop's host

    def remove(self) -> None:
        self.acceptor.close()
        for host in self.hosts:
            host.remove()


@pytest.fixture(params=[True, False], ids=["sealed", "plain"])
def cut(request: pytest.FixtureRequest) -> Iterator[UdpBlockedPair]:
    created = UdpBlockedPair(is_sealed=request.param)
    try:
        created.await_up(STREAM)
        yield created
    finally:
        created.remove()


@pytest.fixture
def encrypted() -> Iterator[UdpBlockedPair]:
    created = UdpBlockedPair(is_sealed=True)
    try:
        created.await_up(STREAM)
        yield created
    finally:
        created.remove()


def test_udp_that_is_blocked_in_one_direction_costs_no_traffic_and_no_sockets(encrypted: UdpBlockedPair) -> None:
    """Datagrams reach only the dialling host, which therefore keeps renewing its socket."""
    one, two = encrypted.hosts

    def sockets() -> list[str]:
        return re.findall(r"ino:\d+", one.sh("ss", "-Huane", "dst", "198.18.0.2").stdout)

    one.run(lambda: sh("nft", "delete table ip deaf"))
    one.wait(lambda: "one way only" in getattr(one.last(SLEEVE), "why", ""), 30)
    seen: set[str] = set()
    with Pings(one) as pings:
        one.wait(lambda: seen.update(sockets()) or len(seen) >= 3, 60)
    assert pings.lost == 0
    assert len(sockets()) <= 1
    two.run(lambda: sh("nft", "delete table ip deaf"))
    encrypted.await_up(SLEEVE)


def test_all_traffic_uses_one_tcp_stream_while_udp_is_blocked(cut: UdpBlockedPair) -> None:
    one, two = cut.hosts
    assert not one.is_up(SLEEVE)
    for size in ("8", "1348", "10000"):
        assert "3 received" in ping(one, "-s", size), size
        assert "3 received" in ping(two, "-s", size), size
    assert transfer(one, two, 64 << 20)
    assert transfer(two, one, 16 << 20)
    assert one.is_up(STREAM)
    assert two.is_up(STREAM)
    assert cut.acceptor.accepted == 1, "all traffic must share one stream"
    cut.heal()
    cut.await_up(SLEEVE)
    assert "3 received" in ping(one, "-s", "10000")


def test_stream_reconnects_after_a_tcp_reset(encrypted: UdpBlockedPair) -> None:
    one, two = encrypted.hosts
    two.run(lambda: sh("nft", f"add rule ip deaf in tcp dport {TCP_PORT} reject with tcp reset"))
    one.wait(lambda: not one.is_up(STREAM), 30)
    assert "refused" in getattr(one.last(STREAM), "why", "") or "reset" in getattr(one.last(STREAM), "why", "")
    encrypted.heal()
    encrypted.cut()
    two.wait(lambda: not two.is_up(STREAM), 30)
    encrypted.await_up(STREAM)
    assert "3 received" in ping(one)


def test_unauthenticated_connections_do_not_disturb_the_stream(encrypted: UdpBlockedPair) -> None:
    one, two = encrypted.hosts
    rng = random.Random(1)
    sniffer = two.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
    sniffer.bind((TAP, 0))
    clients = []
    for number in range(200):
        client = one.run(lambda: socket.create_connection(("198.18.0.2", TCP_PORT), 5))
        client.settimeout(5)
        client.sendall(STREAM_PREAMBLE + (TAG if number % 4 else rng.randbytes(8)))
        if number % 4 == 1:
            # Send a well-formed record here, and a malformed one below.
            client.sendall((96).to_bytes(4, "little") * 2 + rng.randbytes(96))
        elif number % 4 == 2:
            client.sendall(rng.randbytes(5_000))
        clients.append(client)
    counters = two.sleeve.counters
    two.wait(lambda: sum(value for name, value in counters_of(two).items() if "stream" in name) >= 150, 20)
    assert counters is not two.sleeve.counters
    for client in clients:
        client.close()
    assert "3 received" in ping(one)
    assert one.is_up(STREAM)
    assert two.is_up(STREAM)
    assert sum(event.transport == STREAM for event in one.events + two.events) == 2, (
        "each end must report the stream once"
    )
    sniffer.close()


def capture_datagrams(host: SleeveHost, count: int) -> list[bytes]:
    """Capture UDP datagrams that a host sends and its peer never gets, so they are authentic and fresh for a replay."""
    sniffer = host.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
    sniffer.bind(("wire", 0))
    sniffer.settimeout(10)
    datagrams: list[bytes] = []
    while len(datagrams) < count:
        data, address = sniffer.recvfrom(4096)
        # The frame has Ethernet, IPv4 and UDP headers.
        if address[2] == socket.PACKET_OUTGOING and data[12:14] == b"\x08\x00" and data[23] == socket.IPPROTO_UDP:
            datagrams.append(data[14 + 20 + 8 :])
    sniffer.close()
    return datagrams


def test_replayed_udp_datagrams_do_not_authenticate_a_stream(encrypted: UdpBlockedPair) -> None:
    one, two = encrypted.hosts
    for datagram in capture_datagrams(one, 5):
        client = one.run(lambda: socket.create_connection(("198.18.0.2", TCP_PORT), 5))
        client.settimeout(10)
        size = len(datagram)
        client.sendall(STREAM_PREAMBLE + TAG)
        # A response shows that the sleeve process has the socket. The agent would swallow data sent with the greeting.
        assert client.recv(64)
        client.sendall(size.to_bytes(4, "little") * 2 + datagram + bytes(-size % 8))
        while client.recv(1_000):
            pass
        client.close()
    assert "3 received" in ping(two)
    assert sum(event.transport == STREAM for event in one.events + two.events) == 2
    assert encrypted.acceptor.accepted == 6, "expected the neighbour's stream and the five replays"


def counters_of(host: SleeveHost) -> dict[str, int]:
    return host.sleeve.counters


def test_stream_survives_an_agent_restart_without_packet_loss(tmp_path: Path) -> None:
    created = UdpBlockedPair(is_sealed=True, directory=tmp_path)
    try:
        created.await_up(STREAM)
        created.two.events.clear()
        with Pings(created.one) as pings:
            created.one.replace_agent()
            # Wait for longer than the stream's idle timeout.
            created.two.wait_for(12)
        assert pings.lost == 0, pings.output
        assert (created.two.events, created.acceptor.accepted) == ([], 1), "the stream must not reconnect"
    finally:
        created.remove()
