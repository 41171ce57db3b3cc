"""Floods the UDP ports of real agents with a million invalid datagrams of each kind.

A quarter goes to each of the two ports (VXLAN and sleeve) of an unencrypted and an encrypted pair of hosts. A third
host sends them over its own link, from its own address or from that of the peer, whose traffic it has captured. No
datagram may reach a container, disrupt container traffic or leak memory, and the drop counters must account for them.

Without a password an eavesdropper knows every secret, so the unencrypted pair gets a weaker test: it receives no VXLAN
from the peer's spoofed address, and no forgeries that use captured secrets. Datagrams are sent and received in batches
of 44, as on a NIC with GRO.
"""

import os
import random
import re
import signal
import socket
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from tests.kernel.hostile_world import (
    SEGMENTS,
    SLEEVE_PORT,
    VXLAN_PORT,
    World,
    by_size,
    chunk,
    datagrams,
    flood,
    resident_kb,
    vxlan,
)
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
KINDS = ("random", "truncated", "replayed", "reordered", "forged")
COUNT = 250_000
"""Datagrams per kind, port and pair of hosts."""
WARM_COUNT = 20_000
"""Datagrams sent before memory is measured, so that buffers and pools have reached their full size."""
PACES = {SLEEVE_PORT: 150_000, VXLAN_PORT: 1_000_000}
"""Datagrams per second: no more than the sleeve process can read, and as many as possible for VXLAN."""
VARIETY = 400
"""The number of distinct batches, after which they repeat."""
GROWTH_MAX_KB = 5_000
LOSS_MAX_PERCENT = 10
"""The ping loss allowed during the flood, on two CPUs that are busy only with the flood."""
COUNTED_MIN = 0.95
"""The share of the sent datagrams that must be counted. The rest may be lost in full kernel queues."""
REASONS = {
    "random": "for no tunnel of ours",
    "truncated": "too short for a datagram",
    "replayed": "seen before, or too old",
    "reordered": "seen before, or too old",
    "forged": "not authentic",
}
"""The expected drop reason in the sleeve's counters, for each kind."""
REASON_SHARE_MIN = 0.1
"""The minimum share of that reason. Random and truncated datagrams are invalid in several ways."""
STANDBY_S = 30.0
"""Three times the longest interval between probes of a standby transport."""
TOKEN_SIZE, TUNNEL, COUNTER = 8, slice(2, 6), slice(8, 16)
"""The layout of the sleeve's datagrams: see `datapath/sleeve/datagram.py`."""


class FloodTest:
    """A test network, the traffic that the attacker C has captured in it, and C's flood generators."""

    def __init__(self, name: str, *, is_encrypted: bool) -> None:
        options = ("--password", f"correct-horse-{os.getpid()}") if is_encrypted else ()
        self.world = world = World(name, *options)
        self.is_encrypted = is_encrypted
        self.rng = random.Random(4)
        underlay_sniffer, container_sniffer = world.host_a.sniff("to-B"), world.container_a.sniff("ethwe")
        world.ping("-i0.004", count=400)
        container_frames = list(container_sniffer.frames())
        self.mac = container_frames[-1][6:12]
        container_sniffer.close()
        underlay_frames = list(underlay_sniffer.frames())
        deadline = time.monotonic() + STANDBY_S
        while not datagrams(underlay_frames, SLEEVE_PORT, world.b):
            # While fastdp carries the frames, the sleeve is probed only rarely.
            assert time.monotonic() < deadline, "the sleeve is never probed"
            time.sleep(0.1)
            underlay_frames.extend(underlay_sniffer.frames())
        underlay_sniffer.close()
        self.captured = {port: datagrams(underlay_frames, port, world.b) for port in (SLEEVE_PORT, VXLAN_PORT)}
        assert len(self.captured[SLEEVE_PORT]) >= (300 if is_encrypted else 1)
        if is_encrypted:
            assert self.captured[VXLAN_PORT] == [], "no plaintext VXLAN may be sent"
            self.captured[VXLAN_PORT] = [
                vxlan(frame, source=world.short_ids[1], target=world.short_ids[0]) for frame in container_frames
            ]
        assert len(self.captured[VXLAN_PORT]) >= 300
        self.pids = [(host, world.agent(host), world.sleeve_pid(host)) for host in "AB"]

    def memory(self) -> dict[int, int]:
        return {pid: resident_kb(pid) for _, *pids in self.pids for pid in pids if pid is not None}

    def send(self, kind: str, port: int, count: int) -> int:
        """Send about `count` datagrams of one kind, and return the actual number."""
        generators = {
            "random": self._random,
            "truncated": self._truncated,
            "replayed": self._replayed,
            "reordered": self._reordered,
            "forged": self._forged,
        }
        ready = [chunk(generators[kind](port)) for _ in range(min(VARIETY, count // SEGMENTS))]
        sources: list[tuple[str | None, int]] = [(None, 0)]
        if self.is_encrypted or port == SLEEVE_PORT:
            sources.append((self.world.b, SLEEVE_PORT))
        sent = 0
        for source, source_port in sources:
            calls = count // SEGMENTS // len(sources) + 1
            with self.world.attacker.udp_socket(source, source_port) as sock:
                chunks = (ready[index % len(ready)] for index in range(calls))
                sent += flood(sock, (self.world.target, port), chunks, PACES[port])
        return sent

    def _random(self, port: int) -> list[bytes]:
        size = self.rng.randint(1, 200)
        batch = [self.rng.randbytes(size) for _ in range(SEGMENTS)]
        if self.rng.random() < 0.3:
            return batch
        if port == VXLAN_PORT:
            return [(b"\x08\0\0\0" + datagram[4:7] + b"\0" + datagram[8:])[:size] for datagram in batch]
        tunnel = self.captured[port][0][TUNNEL]
        return [(datagram[:2] + tunnel + datagram[6:])[:size] for datagram in batch]

    def _truncated(self, port: int) -> list[bytes]:
        batch = self._sample(port)
        size = self.rng.randrange(1, len(batch[0]))
        return [datagram[:size] for datagram in batch]

    def _replayed(self, port: int) -> list[bytes]:
        batch = by_size(self.captured[port], self.rng)
        start = self.rng.randrange(len(batch))
        return [batch[(start + index) % len(batch)] for index in range(SEGMENTS)]

    def _reordered(self, port: int) -> list[bytes]:
        return self._sample(port)

    def _forged(self, port: int) -> list[bytes]:
        forged = []
        for datagram in self._sample(port):
            bad = bytearray(datagram)
            if port == SLEEVE_PORT:
                # Raise the counter, so that the datagram does not look like a replay.
                counter = int.from_bytes(bad[COUNTER], "little") + self.rng.randint(1, 1 << 20)
                bad[COUNTER] = counter.to_bytes(8, "little")
                first = 16 if self.is_encrypted else len(bad) - TOKEN_SIZE
                bad[self.rng.randrange(first, len(bad))] ^= 1 << self.rng.randrange(8)
            else:
                bad[self.rng.randrange(4, len(bad))] ^= 1 << self.rng.randrange(8)
            forged.append(bytes(bad))
        return forged

    def _sample(self, port: int) -> list[bytes]:
        return self.rng.choices(by_size(self.captured[port], self.rng), k=SEGMENTS)


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "sealed"])
def flood_test(request: pytest.FixtureRequest) -> Iterator[FloodTest]:
    created = FloodTest(f"wnh{os.getpid()}", is_encrypted=request.param)
    try:
        for kind in KINDS:
            for port in PACES:
                created.send(kind, port, WARM_COUNT)
        yield created
    finally:
        created.world.close()


def count_frames(frames: Iterator[bytes]) -> Counter[bytes]:
    """Count the frames other than ARP that a container has received."""
    return Counter(frame for frame in frames if frame[12:14] != b"\x08\x06")


@pytest.mark.parametrize("kind", KINDS)
def test_flood_is_dropped_and_counted_without_disrupting_traffic_or_leaking(flood_test: FloodTest, kind: str) -> None:
    world, before, memory = flood_test.world, flood_test.world.dropped(), flood_test.memory()
    overruns_before = world.tap_overruns()
    sniffer = world.container_a.sniff("ethwe")
    pings = world.lab.start("A.a", "ping", "-i0.02", "-q", world.addresses["b"])
    sent = {port: flood_test.send(kind, port, COUNT) for port in PACES}
    pings.send_signal(signal.SIGINT)
    output, _ = pings.communicate(timeout=10)
    assert min(sent.values()) >= COUNT
    loss = re.search(r"([\d.]+)% packet loss", output)
    assert loss is not None
    assert float(loss[1]) <= LOSS_MAX_PERCENT, output
    assert "duplicates" not in output
    eventually(lambda: "3 received" in world.ping())

    counts = count_frames(sniffer.frames())
    sniffer.close()
    assert max(counts.values()) == 1, "no frame may arrive twice"
    for frame in counts:
        assert frame[6:12] == flood_test.mac
        assert frame[23] == socket.IPPROTO_ICMP
        assert frame[34] == 0, "only echo replies may arrive"

    assert [(host, world.agent(host), world.sleeve_pid(host)) for host in "AB"] == flood_test.pids
    grown = {pid: kb - memory[pid] for pid, kb in flood_test.memory().items()}
    assert max(grown.values()) < GROWTH_MAX_KB

    def counted(*prefixes: str) -> int:
        return sum(
            count * (SEGMENTS if "trains" in reason else 1)
            for reason, count in (world.dropped() - before).items()
            if reason.startswith(prefixes)
        )

    eventually(lambda: counted("Sleeve datagrams") >= COUNTED_MIN * sent[SLEEVE_PORT], timeout_s=10)
    assert counted(f"Sleeve datagrams {REASONS[kind]}") >= REASON_SHARE_MIN * sent[SLEEVE_PORT]
    if flood_test.is_encrypted:
        # The firewall counts each GRO batch once, before it is segmented.
        assert counted("Guard input") >= COUNTED_MIN * sent[VXLAN_PORT] / SEGMENTS
    elif kind in ("replayed", "reordered", "forged"):
        # The capture includes path probes, which the eBPF programs pass to the sleeve process. It reports its counters
        # only every two seconds, and never sees the probes that overflow the TAP device's queue.
        expected = COUNTED_MIN * sent[VXLAN_PORT] - (world.tap_overruns() - overruns_before)
        eventually(lambda: counted("Programs", "Sleeve false probes") >= expected, "the VXLAN drop counters")
    else:
        assert counted("Programs") >= REASON_SHARE_MIN * sent[VXLAN_PORT], "the rest is not valid VXLAN"
