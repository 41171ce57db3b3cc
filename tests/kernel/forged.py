"""Builds spoofed frames, sends them from a raw socket in a container, and captures which containers receive them."""

from __future__ import annotations

import ipaddress
import select
import socket
import struct
from collections.abc import Iterable, Sequence

from datapath.devices.gratuitous_arp import announcement, checksum
from datapath.netns import run_in

EVERYBODY = "ff:ff:ff:ff:ff:ff"
IPV4, ARP, IPV6, TAG, STRANGE = 0x0800, 0x0806, 0x86DD, 0x8100, 0x88B6
UDP, ICMPV6 = 17, 58
GRACE_S = 0.3
"""For what must not come, or must: all of it happens in the kernel."""
INJECTED = b"weave-forged"
"""By which a frame is known again; the number of the frame follows."""
MARK_SIZE = len(INJECTED) + 2
OUTGOING, OTHERHOST = 4, 3
"""Packets that an interface sees and does not take in."""


def mac_bytes(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))


def ethernet(source: str, target: str, ethertype: int, body: bytes) -> bytes:
    return mac_bytes(target) + mac_bytes(source) + struct.pack("!H", ethertype) + body


def packet(source: str, target: str) -> bytes:
    """Return a UDP packet of either family up to its payload, which is what it is known by.

    Bridges look at the length, and at the sum over the head.
    """
    one, other = ipaddress.ip_address(source), ipaddress.ip_address(target)
    datagram = struct.pack("!HHHH", 999, 999, 8 + MARK_SIZE, 0)
    if one.version == 6:
        return struct.pack("!IHBB", 6 << 28, len(datagram) + MARK_SIZE, UDP, 64) + one.packed + other.packed + datagram
    head = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(datagram) + MARK_SIZE, 1, 0, 64, UDP)
    addresses = one.packed + other.packed
    return head + struct.pack("!H", checksum(head + addresses)) + addresses + datagram


def question(source: str, mac: str, target: str) -> bytes:
    """Return who-has of ARP."""
    one, other = socket.inet_aton(source), socket.inet_aton(target)
    return struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + mac_bytes(mac) + one + bytes(6) + other


def claim(address: str, mac: str) -> tuple[int, bytes]:
    """Return ethertype and body of an announcement that an address is at a MAC address."""
    frame = announcement(mac_bytes(mac), ipaddress.ip_address(address))
    ethertype, body = int.from_bytes(frame[12:14], "big"), bytearray(frame[14:])
    if ethertype == IPV6:
        body[4:6] = struct.pack("!H", len(body) - 40 + MARK_SIZE)
    return ethertype, bytes(body)


def heard(sender: str, frames: Sequence[bytes], places: Iterable[str]) -> dict[int, list[str]]:
    """Send frames from one namespace; return by number which of the others got each, on `ethwe`."""

    def listen() -> socket.socket:
        ear = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0003))
        ear.bind(("ethwe", 0x0003))
        return ear

    def send() -> None:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as mouth:
            mouth.bind(("ethwe", 0))
            for number, frame in enumerate(frames):
                mouth.send(frame + INJECTED + struct.pack("!H", number))

    ears = {run_in(place, listen): place for place in places}
    found: dict[int, list[str]] = {number: [] for number in range(len(frames))}
    try:
        run_in(sender, send)
        while ready := select.select(list(ears), [], [], GRACE_S)[0]:
            for ear in ready:
                data, origin = ear.recvfrom(2048)
                at = data.find(INJECTED)
                if at >= 0 and origin[2] not in (OUTGOING, OTHERHOST):
                    found[struct.unpack_from("!H", data, at + len(INJECTED))[0]].append(ears[ear])
    finally:
        for ear in ears:
            ear.close()
    return found
