"""A test network of two agents and a hostile third host, with helpers to sniff, spoof and flood packets."""

from __future__ import annotations

import json
import os
import random
import socket
import struct
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab
from adapters.shared import agent_process
from datapath.bpf import syscall
from datapath.firewall import overlay_firewall
from tests.support.labs import HostTable, consensus, lab_file
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

T = TypeVar("T")
SLEEVE_PORT, VXLAN_PORT = 6783, 6784
IP_TRANSPARENT = 19
SOL_UDP, UDP_SEGMENT = 17, 103
SEGMENTS = 44
"""Datagrams per `sendmsg` call. The kernel's limits are 64 segments and 64 KiB."""
ETHERNET, IPV4, UDP = 14, 20, 8
"""Header sizes in bytes."""
OUTGOING = 4
QUIET = "sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv6.conf.default.disable_ipv6=1"
"""Disables IPv6, whose autoconfiguration sends a lot of multicast traffic."""
SO_RCVBUFFORCE = 33
BUFFER_SIZE = 16 << 20


class Member:
    """A lab host or container, with a thread that runs in its network namespace."""

    def __init__(self, lab: Lab, place: str) -> None:
        host, _, container = place.partition(".")
        self.path = lab.namespace(host, container or None).path
        self._thread = ThreadPoolExecutor(1, initializer=self._enter)

    def _enter(self) -> None:
        fd = os.open(self.path, os.O_RDONLY)
        syscall.setns(fd)
        os.close(fd)

    def run(self, action: Callable[[], T]) -> T:
        """Call a function on the namespace's thread."""
        return self._thread.submit(action).result()

    def ear(self, device: str) -> Ear:
        """Start a packet capture on a device."""
        made = self.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
        made.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_SIZE)
        made.bind((device, 0))
        made.setblocking(False)
        return Ear(made)

    def mouth(self, source: str | None = None, port: int = 0) -> socket.socket:
        """Return a UDP socket that can send from any source address, local or not."""

        def make() -> socket.socket:
            made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            made.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
            made.bind((source or "0.0.0.0", port))
            return made

        return self.run(make)

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown()


class Ear:
    """Captures all frames on a device."""

    def __init__(self, heard: socket.socket) -> None:
        self._socket = heard

    def frames(self, *, outgoing: bool = False) -> Iterator[bytes]:
        """Yield the frames received since the last call, and with `outgoing` also the frames sent."""
        while True:
            try:
                data, address = self._socket.recvfrom(1 << 16)
            except BlockingIOError:
                return
            if outgoing or address[2] != OUTGOING:
                yield data

    def close(self) -> None:
        """Stop the capture."""
        self._socket.close()


def datagrams(frames: list[bytes], port: int, source: str) -> list[bytes]:
    """Return the payload of each datagram from an address to a UDP port."""
    found, head = [], ETHERNET + IPV4
    for data in frames:
        if data[12:14] != b"\x08\0" or data[23] != socket.IPPROTO_UDP or socket.inet_ntoa(data[26:30]) != source:
            continue
        if int.from_bytes(data[head + 2 : head + 4], "big") == port:
            size = int.from_bytes(data[head + 4 : head + 6], "big")
            found.append(data[head + UDP : head + size])
    return found


class World:
    """Hosts A and B with an agent and a container each, and the attacker C without an agent."""

    def __init__(self, name: str, *options: str, setup: tuple[str, ...] = ()) -> None:
        self.lab = Lab(parse(_text(name, options, setup)), say=lambda _: None)
        self.lab.up()
        self.addresses = {"a": "10.99.0.1", "b": "10.99.0.2"}
        for host in "AB":
            container = host.lower()
            done = self.lab.run(f"{host}.{container}", "sh", "-c", QUIET)
            assert done.returncode == 0, done.stderr
            self.lab.attach(host, container, f"{self.addresses[container]}/24")
        self.a, self.b, self.c = self.lab.address("A", "B"), self.lab.address("B", "A"), self.lab.address("C", "A")
        self.target = self.lab.address("A", "C")
        """The address at which C reaches A."""
        self.evil, self.inside, self.wire = Member(self.lab, "C"), Member(self.lab, "A.a"), Member(self.lab, "A")
        self.is_up()
        self.numbers = tuple(int(self.report(host)["Weavenet"]["ShortID"]) for host in "AB")
        """The short IDs of A and B."""

    def close(self) -> None:
        """Tear down the lab."""
        for member in (self.evil, self.inside, self.wire):
            member.close()
        self.lab.down()

    def is_up(self) -> None:
        """Wait until both ends of the connection are established."""
        for host in "AB":
            eventually(lambda host=host: "established" in self.weave(host, "status", "connections"))  # type: ignore[misc]

    def weave(self, host: str, *words: str) -> str:
        """Run `weave`."""
        done = self.lab.run(host, "weave", *words, timeout_s=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def report(self, host: str = "A") -> dict[str, Any]:
        """Return the parsed output of `weave report`."""
        return dict(json.loads(self.weave(host, "report")))

    def dropped(self, host: str = "A") -> Counter[str]:
        """Return the drop counters, keyed by component and reason."""
        told = self.report(host)["Weavenet"]["Dropped"]
        assert told["Trouble"] == ""
        return Counter(
            {f"{who} {why}": count for who in ("Programs", "Guard", "Sleeve") for why, count in told[who].items()}
        )

    def agent(self, host: str = "A") -> int:
        """Return the PID of a host's agent."""
        found = agent_process.running_pid(lab_kernel.directory(self.lab.file.name, host) / "run")
        assert found is not None, "no agent"
        return found

    def worker(self, host: str = "A") -> int | None:
        """Return the PID of a host's sleeve process."""
        return worker_of(self.agent(host))

    def guard_is_there(self) -> bool:
        """Return whether A's overlay firewall is intact."""
        table = self.wire.run(overlay_firewall.observe)
        return table is not None and table.is_whole

    def ping(self, *options: str, source: str = "A.a", target: str = "b", count: int = 3) -> str:
        """Ping between the containers."""
        words = ("ping", f"-c{count}", "-i0.1", "-W1", "-q", *options, self.addresses[target])
        return self.lab.run(source, *words).stdout

    def pings_within(self, seconds: float) -> None:
        """Wait up to `seconds` until pings succeed."""
        eventually(lambda: " 0% packet loss" in self.ping(count=2), timeout_s=seconds)


def _text(name: str, options: tuple[str, ...], setup: tuple[str, ...]) -> str:
    # Reverse path filtering does not stop an attacker on the link between two hosts.
    loose = "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.to-C.rp_filter=0"
    hosts: dict[str, HostTable] = {
        "A": {"peers": ["B"], "setup": [QUIET, loose, *setup]},
        "B": {"peers": ["A"], "setup": [QUIET, *setup]},
        "C": {"peers": [], "launch": False},
    }
    return lab_file(name, hosts, launch=(*consensus(2), *options), links=("AB", "AC"), containers=("A.a", "B.b"))


def worker_of(agent: int) -> int | None:
    """Return the PID of an agent's sleeve process."""
    for child in Path(f"/proc/{agent}/task").glob("*/children"):
        for pid in child.read_text().split():
            if b"datapath.sleeve" in Path(f"/proc/{pid}/cmdline").read_bytes():
                return int(pid)
    return None


def resident_kb(pid: int) -> int:
    """Return the resident set size of a process in kB."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS")).split()[1])


def chunk(datagrams: list[bytes]) -> tuple[bytes, int]:
    """Concatenate datagrams of equal size for UDP GSO, and return the buffer and the segment size."""
    return b"".join(datagrams), len(datagrams[0])


def flood(mouth: socket.socket, where: tuple[str, int], chunks: Iterator[tuple[bytes, int]], pace: int) -> int:
    """Send GSO buffers at up to `pace` datagrams per second, and return the number of datagrams sent."""
    begin, sent = time.monotonic(), 0
    for data, size in chunks:
        mouth.sendmsg([data], [(SOL_UDP, UDP_SEGMENT, struct.pack("H", size))], 0, where)
        sent += len(data) // size
        ahead = sent / pace - (time.monotonic() - begin)
        if ahead > 0.005:
            time.sleep(ahead)
    return sent


def by_size(datagrams: list[bytes], rng: random.Random) -> list[bytes]:
    """Return all datagrams of one random size. Sizes are weighted by their frequency."""
    size = len(rng.choice(datagrams))
    return [one for one in datagrams if len(one) == size]


def vxlan(frame: bytes, *, source: int, target: int) -> bytes:
    """Return a VXLAN datagram as a weavenet host would send it."""
    return b"\x08\0\0\0" + (source | target << 12).to_bytes(3, "big") + b"\0" + frame
