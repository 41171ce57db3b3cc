"""A three-host test network: A and B use VXLAN, and B and C use a stub of the sleeve (the userspace transport).

The stub copies frames between TAP devices, without encryption or UDP.
"""

import contextlib
import fcntl
import os
import select
import socket
import struct
import threading
import time
from dataclasses import dataclass, field, replace

from core.kernel.objects import SLEEVE, BroadcastTree, NextHop, Tap
from core.types import ShortId
from datapath.devices import tap
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace, devices, endpoint, link_hosts, sh

TUNSETOFFLOAD = 0x400454D0
OFFLOADS = (0x01 | 0x02 | 0x04 | 0x20 | 0x40, 0x01 | 0x02 | 0x04)
"""Checksum offload with TCP and UDP segmentation, or with TCP segmentation only before Linux 6.2."""
VNET_HEADER = struct.Struct("<BBHHHH")
TAG = 0x88A8
ETHERNET_SIZE, TAGGED_SIZE = 14, 26
ETHERTYPE = 0x88B6
"""An IEEE 802 experimental EtherType. Probes use the adjacent one."""
PROBE_ETHERTYPE = 0x88B5
FRAME_SIZE_MAX = 70_000
ICMP_UNREACHABLE, ICMP_TOO_BIG = 3, 4
POLLS_MAX, POLL_INTERVAL_S = 100, 0.05
BROADCAST_MAC = "ff:ff:ff:ff:ff:ff"
SLEEVE_TAP = Tap(tap.NAME, MTU, PORT - 1)
B_C, C_B = "198.18.2.1", "198.18.2.2"
"""The underlay addresses that B and C have for each other. They are unroutable."""


@dataclass(frozen=True, slots=True)
class Tagged:
    """A tagged frame, as exchanged between the kernel and the sleeve."""

    via: int
    """The short ID of the neighbour."""
    source: int
    """The short ID of the ingress host."""
    target: int
    """The short ID of the egress host, or 0 for the source's broadcast tree."""
    ttl: int
    """0 to 63: the base of the TTL."""
    frame: bytes
    """Ethernet frame without the tags."""
    ttl_steps: int = 0
    """Each adds 16 to the TTL."""

    def pack(self) -> bytes:
        """Return the frame with its tags."""
        upper_bits = (self.ttl >> 2, self.ttl & 3, self.ttl_steps)
        tcis = (
            number | bits << 12 for number, bits in zip((self.via, self.source, self.target), upper_bits, strict=True)
        )
        tags = b"".join(struct.pack("!HH", TAG, tci) for tci in tcis)
        return self.frame[:12] + tags + self.frame[12:]


def parse(data: bytes) -> Tagged | None:
    """Parse and strip a frame's tags. Return None unless it has three."""
    if len(data) < TAGGED_SIZE:
        return None
    outer_tpid, outer, middle_tpid, middle, inner_tpid, inner = struct.unpack_from("!6H", data, 12)
    if (outer_tpid, middle_tpid, inner_tpid) != (TAG, TAG, TAG):
        return None
    ttl = outer >> 12 << 2 | middle >> 12 & 3
    return Tagged(outer & 0xFFF, middle & 0xFFF, inner & 0xFFF, ttl, data[:12] + data[24:], inner >> 12)


def frame(target: str, source: str, payload: bytes, ethertype: int = ETHERTYPE) -> bytes:
    """Return an Ethernet frame."""
    macs = bytes.fromhex((target + source).replace(":", ""))
    return macs + ethertype.to_bytes(2, "big") + payload


def open_tap(host: Host) -> int:
    """Attach to a host's TAP as the sleeve does."""

    def attach() -> int:
        fd = os.open(tap.DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        flags = tap.IFF_TAP | tap.IFF_NO_PI | tap.IFF_VNET_HDR
        fcntl.ioctl(fd, tap.TUNSETIFF, struct.pack("<16sH22x", tap.NAME.encode(), flags))
        for offloads in OFFLOADS:
            with contextlib.suppress(OSError):
                fcntl.ioctl(fd, TUNSETOFFLOAD, offloads)
                break
        return fd

    return host.run(attach)


def await_carrier(host: Host, device: str) -> None:
    """Wait until the kernel has detected a device's carrier. Until then, it drops outgoing frames."""
    for _ in range(POLLS_MAX):
        output = host.sh("ip", "-o", "link", "show", "dev", device).stdout
        if "state UP" in output and "qdisc noop " not in output:
            return
        time.sleep(POLL_INTERVAL_S)
    raise AssertionError(f"{device} does not come up: {output}")


def without_ipv6(namespace: Namespace) -> None:
    """Disable IPv6, so that its autoconfiguration traffic does not disturb the tests."""
    for name in ("all", "default"):
        namespace.sh("sh", "-c", f"echo 1 > /proc/sys/net/ipv6/conf/{name}/disable_ipv6")


def write(fd: int, data: bytes, header: bytes = bytes(10)) -> None:
    """Write a frame to the TAP device, as the sleeve does."""
    os.write(fd, header + data)


def read(fd: int, timeout_s: float = 1.0) -> tuple[bytes, bytes] | None:
    """Return the offload header and the next frame from the kernel."""
    poller = select.poll()
    poller.register(fd, select.POLLIN)
    if not poller.poll(timeout_s * 1000):
        return None
    data = os.read(fd, FRAME_SIZE_MAX)
    return data[: VNET_HEADER.size], data[VNET_HEADER.size :]


def sniff(namespace: Namespace, device: str, ethertype: int = ETHERTYPE) -> socket.socket:
    """Return a socket that captures frames of one EtherType on a device."""

    def listen() -> socket.socket:
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ethertype))
        sock.bind((device, ethertype))
        sock.settimeout(1.0)
        return sock

    return namespace.run(listen)


@dataclass
class SleeveStub:
    """Copies frames between the TAP devices of two hosts, on a thread."""

    ends: dict[int, int]
    """The file descriptor of each host's TAP device, by short ID."""
    size_max: int = 0
    """Larger non-GSO packets get ICMP "fragmentation needed" in response. 0 disables the limit."""
    largest: dict[int, int] = field(default_factory=dict)
    """The size in bytes of the largest frame from each host."""
    strays: list[bytes] = field(default_factory=list)
    """Frames that had no tags, or were addressed to an unknown neighbour."""

    def __post_init__(self) -> None:
        self._stop_reading, self._stop_writing = os.pipe()
        self.start()

    def start(self) -> None:
        """Start or resume copying."""
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        """Pause; the TAPs stay open."""
        os.write(self._stop_writing, b"x")
        self._thread.join()
        os.read(self._stop_reading, 1)

    def _run(self) -> None:
        numbers = {fd: number for number, fd in self.ends.items()}
        while True:
            ready, _, _ = select.select([self._stop_reading, *numbers], [], [])
            if self._stop_reading in ready:
                return
            for fd in ready:
                self._forward(fd, numbers[fd])

    def _forward(self, fd: int, number: int) -> None:
        data = os.read(fd, FRAME_SIZE_MAX)
        header, tagged = data[: VNET_HEADER.size], parse(data[VNET_HEADER.size :])
        if tagged is None or tagged.via not in self.ends:
            self.strays.append(data)
            return
        self.largest[number] = max(self.largest.get(number, 0), len(data))
        is_single_packet = VNET_HEADER.unpack(header)[1] == 0
        if self.size_max and is_single_packet and len(tagged.frame) - ETHERNET_SIZE > self.size_max:
            icmp_error = too_big(tagged.frame, self.size_max)
            write(fd, Tagged(tagged.via, tagged.via, tagged.source, 63, icmp_error).pack())
            return
        write(self.ends[tagged.via], replace(tagged, via=number).pack(), header)


def too_big(original: bytes, mtu: int) -> bytes:
    """Return the ICMP "fragmentation needed" response to an IPv4 frame (RFC 792, RFC 1191)."""
    packet = original[ETHERNET_SIZE:]
    quoted = packet[: 20 + 8]
    body = struct.pack("!BBHHH", ICMP_UNREACHABLE, ICMP_TOO_BIG, 0, 0, mtu) + quoted
    body = body[:2] + checksum(body) + body[4:]
    header = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 20 + len(body), 0, 0, 64, 1, 0, packet[16:20], packet[12:16])
    header = header[:10] + checksum(header) + header[12:]
    return original[6:12] + original[:6] + b"\x08\x00" + header + body


def checksum(data: bytes) -> bytes:
    """Return the Internet checksum (RFC 1071)."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!H", ~total & 0xFFFF)


class SleeveLine:
    """The three hosts with one container each, 10.32.0.1 to 10.32.0.3, and the sleeve stub."""

    def __init__(self) -> None:
        self.a, self.b, self.c = self.hosts = Host(1), Host(2), Host(3)
        self.a_b, self.b_a = link_hosts(self.a, self.b, 1)
        for host in self.hosts:
            without_ipv6(host)
            host.create(*devices(host.number), SLEEVE_TAP)
        self.route()
        for host in self.hosts:
            container = Namespace()
            host.containers.append(container)
            without_ipv6(container)
            sh("ip", "-n", container.name, "link", "set", "lo", "up")
            host.create(*endpoint(container, host.number, f"10.32.0.{host.number}/12"))
        self.taps = {int(host.number): open_tap(host) for host in self.hosts}
        for host in self.hosts:
            await_carrier(host, tap.NAME)
        self.stub = SleeveStub({number: fd for number, fd in self.taps.items() if number != 1})

    def route(self) -> None:
        """Install all next hops and broadcast trees."""
        one, two, three = ShortId(1), ShortId(2), ShortId(3)
        self.a.create(NextHop(two, two, self.b_a, PORT), NextHop(three, two, self.b_a, PORT))
        self.b.create(NextHop(one, one, self.a_b, PORT), NextHop(three, three, C_B, PORT, SLEEVE))
        self.c.create(NextHop(two, two, B_C, PORT, SLEEVE), NextHop(one, two, B_C, PORT, SLEEVE))
        self.a.create(
            BroadcastTree(one, None, ((two, self.b_a),)),
            BroadcastTree(two, self.b_a, (), two),
            BroadcastTree(three, self.b_a, (), two),
        )
        self.b.create(
            BroadcastTree(two, None, ((one, self.a_b), (three, C_B)), None, (three,)),
            BroadcastTree(one, self.a_b, ((three, C_B),), one, (three,)),
            BroadcastTree(three, C_B, ((one, self.a_b),), three),
        )
        self.c.create(
            BroadcastTree(three, None, ((two, B_C),), None, (two,)),
            BroadcastTree(one, B_C, (), two),
            BroadcastTree(two, B_C, (), two),
        )

    @property
    def containers(self) -> tuple[Namespace, Namespace, Namespace]:
        """The containers on A, B and C."""
        return self.a.containers[0], self.b.containers[0], self.c.containers[0]

    def remove(self) -> None:
        """Stop the stub and remove the hosts."""
        self.stub.stop()
        for fd in self.taps.values():
            os.close(fd)
        for host in self.hosts:
            host.remove()
