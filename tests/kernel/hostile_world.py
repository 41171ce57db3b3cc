"""A test network of two agents and a hostile third host, with helpers to sniff, spoof and flood packets."""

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
from typing import Any

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from core.defaults import SLEEVE_DEVICE
from datapath.firewall import overlay_firewall
from tests.support.labs import HostTable, consensus, lab_file
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

SLEEVE_PORT, VXLAN_PORT = 6783, 6784
IP_TRANSPARENT = 19
SOL_UDP, UDP_SEGMENT = 17, 103
SEGMENTS = 44
"""Datagrams per `sendmsg` call. The kernel's limits are 64 segments and 64 KiB."""
ETHERNET, IPV4, UDP = 14, 20, 8
"""Header sizes in bytes."""
OUTGOING = 4
DISABLE_IPV6 = "sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv6.conf.default.disable_ipv6=1"
"""Disables IPv6, whose autoconfiguration sends a lot of multicast traffic."""
SO_RCVBUFFORCE = 33
BUFFER_SIZE = 16 << 20


class NamespaceThread:
    """A lab host or container, with a thread that runs in its network namespace."""

    def __init__(self, lab: Lab, location: str) -> None:
        host, _, container = location.partition(".")
        self.path = lab.namespace(host, container or None).path
        self._thread = ThreadPoolExecutor(1, initializer=self._enter)

    def _enter(self) -> None:
        fd = os.open(self.path, os.O_RDONLY)
        os.setns(fd, os.CLONE_NEWNET)
        os.close(fd)

    def run[T](self, action: Callable[[], T]) -> T:
        """Call a function on the namespace's thread."""
        return self._thread.submit(action).result()

    def sniff(self, device: str) -> Sniffer:
        """Start a packet capture on a device."""
        sock = self.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_SIZE)
        sock.bind((device, 0))
        sock.setblocking(False)
        return Sniffer(sock)

    def udp_socket(self, source: str | None = None, port: int = 0) -> socket.socket:
        """Return a UDP socket that can send from any source address, local or not."""

        def make() -> socket.socket:
            sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sock.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
            sock.bind((source or "0.0.0.0", port))
            return sock

        return self.run(make)

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown()


class Sniffer:
    """Captures all frames on a device."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock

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
    payloads, udp_offset = [], ETHERNET + IPV4
    for data in frames:
        if data[12:14] != b"\x08\0" or data[23] != socket.IPPROTO_UDP or socket.inet_ntoa(data[26:30]) != source:
            continue
        if int.from_bytes(data[udp_offset + 2 : udp_offset + 4], "big") == port:
            size = int.from_bytes(data[udp_offset + 4 : udp_offset + 6], "big")
            payloads.append(data[udp_offset + UDP : udp_offset + size])
    return payloads


class World:
    """Hosts A and B with an agent and a container each, and the attacker C without an agent."""

    def __init__(self, name: str, *options: str, setup: tuple[str, ...] = ()) -> None:
        self.lab = Lab(parse(_lab_text(name, options, setup)), say=lambda _: None)
        self.lab.up()
        self.addresses = {"a": "10.99.0.1", "b": "10.99.0.2"}
        for host in "AB":
            container = host.lower()
            result = self.lab.run(f"{host}.{container}", "sh", "-c", DISABLE_IPV6)
            assert result.returncode == 0, result.stderr
            self.lab.attach(host, container, f"{self.addresses[container]}/24")
        self.a, self.b, self.c = self.lab.address("A", "B"), self.lab.address("B", "A"), self.lab.address("C", "A")
        self.target = self.lab.address("A", "C")
        """The address at which C reaches A."""
        self.attacker, self.container_a, self.host_a = (
            NamespaceThread(self.lab, "C"),
            NamespaceThread(self.lab, "A.a"),
            NamespaceThread(self.lab, "A"),
        )
        self.wait_until_connected()
        self.short_ids = tuple(int(self.report(host)["Weavenet"]["ShortID"]) for host in "AB")
        """The short IDs of A and B."""

    def close(self) -> None:
        """Tear down the lab."""
        for member in (self.attacker, self.container_a, self.host_a):
            member.close()
        self.lab.down()

    def wait_until_connected(self) -> None:
        """Wait until both ends of the connection are established."""
        for host in "AB":
            eventually(lambda host=host: "established" in self.weave(host, "status", "connections"))  # type: ignore[misc]

    def weave(self, host: str, *args: str) -> str:
        """Run `weave`."""
        result = self.lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def report(self, host: str = "A") -> dict[str, Any]:
        """Return the parsed output of `weave report`."""
        return dict(json.loads(self.weave(host, "report")))

    def dropped(self, host: str = "A") -> Counter[str]:
        """Return the drop counters, keyed by component and reason."""
        counters = self.report(host)["Weavenet"]["Dropped"]
        assert counters["Trouble"] == ""
        return Counter(
            {
                f"{component} {reason}": count
                for component in ("Programs", "Guard", "Sleeve")
                for reason, count in counters[component].items()
            }
        )

    def tap_overruns(self) -> int:
        """Return how many frames A's kernel has dropped because the sleeve process did not read them in time."""
        result = self.lab.run("A", "ip", "-json", "-stats", "link", "show", SLEEVE_DEVICE)
        assert result.returncode == 0, result.stderr
        return int(json.loads(result.stdout)[0]["stats64"]["tx"]["dropped"])

    def agent(self, host: str = "A") -> int:
        """Return the PID of a host's agent."""
        pid = agent_process.running_pid(lab_kernel.directory(self.lab.file.name, host) / "run")
        assert pid is not None, "no agent"
        return pid

    def sleeve_pid(self, host: str = "A") -> int | None:
        """Return the PID of a host's sleeve process."""
        return sleeve_pid_of(self.agent(host))

    def is_firewall_intact(self) -> bool:
        """Return whether A's overlay firewall is intact."""
        table = self.host_a.run(overlay_firewall.observe)
        return table is not None and table.is_intact

    def ping(self, *options: str, source: str = "A.a", target: str = "b", count: int = 3) -> str:
        """Ping between the containers."""
        command = ("ping", f"-c{count}", "-i0.1", "-W1", "-q", *options, self.addresses[target])
        return self.lab.run(source, *command).stdout

    def pings_within(self, seconds: float) -> None:
        """Wait up to `seconds` until pings succeed."""
        eventually(lambda: " 0% packet loss" in self.ping(count=2), timeout_s=seconds)


def _lab_text(name: str, options: tuple[str, ...], setup: tuple[str, ...]) -> str:
    # Reverse path filtering does not stop an attacker on the link between two hosts.
    no_rp_filter = "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.to-C.rp_filter=0"
    hosts: dict[str, HostTable] = {
        "A": {"peers": ["B"], "setup": [DISABLE_IPV6, no_rp_filter, *setup]},
        "B": {"peers": ["A"], "setup": [DISABLE_IPV6, *setup]},
        "C": {"peers": [], "launch": False},
    }
    return lab_file(name, hosts, launch=(*consensus(2), *options), links=("AB", "AC"), containers=("A.a", "B.b"))


def sleeve_pid_of(agent: int) -> int | None:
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


def flood(sock: socket.socket, destination: tuple[str, int], chunks: Iterator[tuple[bytes, int]], pace: int) -> int:
    """Send GSO buffers at up to `pace` datagrams per second, and return the number of datagrams sent."""
    start, sent = time.monotonic(), 0
    for data, size in chunks:
        sock.sendmsg([data], [(SOL_UDP, UDP_SEGMENT, struct.pack("H", size))], 0, destination)
        sent += len(data) // size
        ahead = sent / pace - (time.monotonic() - start)
        if ahead > 0.005:
            time.sleep(ahead)
    return sent


def by_size(datagrams: list[bytes], rng: random.Random) -> list[bytes]:
    """Return all datagrams of one random size. Sizes are weighted by their frequency."""
    size = len(rng.choice(datagrams))
    return [datagram for datagram in datagrams if len(datagram) == size]


def vxlan(frame: bytes, *, source: int, target: int) -> bytes:
    """Return a VXLAN datagram as a weavenet host would send it."""
    return b"\x08\0\0\0" + (source | target << 12).to_bytes(3, "big") + b"\0" + frame
