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
"""How long to wait for frames, expected or not. All forwarding happens in the kernel."""
INJECTED = b"weave-forged"
"""The marker that identifies an injected frame. The frame's number follows it."""
MARK_SIZE = len(INJECTED) + 2
OUTGOING, OTHERHOST = 4, 3
"""The packet types that an interface captures but does not deliver to its IP stack."""


def mac_bytes(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))


def ethernet(source: str, target: str, ethertype: int, body: bytes) -> bytes:
    return mac_bytes(target) + mac_bytes(source) + struct.pack("!H", ethertype) + body


def packet(source: str, target: str) -> bytes:
    """Return the headers of an IPv4 or IPv6 UDP packet, whose payload will be the marker.

    Bridges validate the length and the header checksum.
    """
    one, other = ipaddress.ip_address(source), ipaddress.ip_address(target)
    datagram = struct.pack("!HHHH", 999, 999, 8 + MARK_SIZE, 0)
    if one.version == 6:
        return struct.pack("!IHBB", 6 << 28, len(datagram) + MARK_SIZE, UDP, 64) + one.packed + other.packed + datagram
    head = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(datagram) + MARK_SIZE, 1, 0, 64, UDP)
    addresses = one.packed + other.packed
    return head + struct.pack("!H", checksum(head + addresses)) + addresses + datagram


def question(source: str, mac: str, target: str) -> bytes:
    """Return an ARP request (who-has)."""
    one, other = socket.inet_aton(source), socket.inet_aton(target)
    return struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + mac_bytes(mac) + one + bytes(6) + other


def claim(address: str, mac: str) -> tuple[int, bytes]:
    """Return the EtherType and body of a gratuitous ARP or an unsolicited neighbour advertisement."""
    frame = announcement(mac_bytes(mac), ipaddress.ip_address(address))
    ethertype, body = int.from_bytes(frame[12:14], "big"), bytearray(frame[14:])
    if ethertype == IPV6:
        body[4:6] = struct.pack("!H", len(body) - 40 + MARK_SIZE)
    return ethertype, bytes(body)


def heard(sender: str, frames: Sequence[bytes], places: Iterable[str]) -> dict[int, list[str]]:
    """Send frames from one namespace, and return for each frame number the namespaces that received it on `ethwe`."""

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
