"""Builds spoofed frames, sends them from a raw socket in a container, and captures which containers receive them."""

import ipaddress
import select
import socket
import struct
from collections.abc import Iterable, Sequence

from datapath.devices.gratuitous_arp import announcement, checksum
from datapath.netns import run_in

BROADCAST_MAC = "ff:ff:ff:ff:ff:ff"
IPV4, ARP, IPV6, VLAN, EXPERIMENTAL = 0x0800, 0x0806, 0x86DD, 0x8100, 0x88B6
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
    source_ip, target_ip = ipaddress.ip_address(source), ipaddress.ip_address(target)
    datagram = struct.pack("!HHHH", 999, 999, 8 + MARK_SIZE, 0)
    if source_ip.version == 6:
        return (
            struct.pack("!IHBB", 6 << 28, len(datagram) + MARK_SIZE, UDP, 64)
            + source_ip.packed
            + target_ip.packed
            + datagram
        )
    header = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(datagram) + MARK_SIZE, 1, 0, 64, UDP)
    addresses = source_ip.packed + target_ip.packed
    return header + struct.pack("!H", checksum(header + addresses)) + addresses + datagram


def arp_request(source: str, mac: str, target: str) -> bytes:
    """Return an ARP request (who-has)."""
    source_ip, target_ip = socket.inet_aton(source), socket.inet_aton(target)
    return struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + mac_bytes(mac) + source_ip + bytes(6) + target_ip


def address_announcement(address: str, mac: str) -> tuple[int, bytes]:
    """Return the EtherType and body of a gratuitous ARP or an unsolicited neighbour advertisement."""
    frame = announcement(mac_bytes(mac), ipaddress.ip_address(address))
    ethertype, body = int.from_bytes(frame[12:14], "big"), bytearray(frame[14:])
    if ethertype == IPV6:
        body[4:6] = struct.pack("!H", len(body) - 40 + MARK_SIZE)
    return ethertype, bytes(body)


def send_and_capture(sender: str, frames: Sequence[bytes], namespaces: Iterable[str]) -> dict[int, list[str]]:
    """Send frames from one namespace, and return for each frame number the namespaces that received it on `ethwe`."""

    def listen() -> socket.socket:
        sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0003))
        sniffer.bind(("ethwe", 0x0003))
        return sniffer

    def send() -> None:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
            sock.bind(("ethwe", 0))
            for number, frame in enumerate(frames):
                sock.send(frame + INJECTED + struct.pack("!H", number))

    sniffers = {run_in(namespace, listen): namespace for namespace in namespaces}
    receivers: dict[int, list[str]] = {number: [] for number in range(len(frames))}
    try:
        run_in(sender, send)
        while ready := select.select(list(sniffers), [], [], GRACE_S)[0]:
            for sniffer in ready:
                data, origin = sniffer.recvfrom(2048)
                offset = data.find(INJECTED)
                if offset >= 0 and origin[2] not in (OUTGOING, OTHERHOST):
                    receivers[struct.unpack_from("!H", data, offset + len(INJECTED))[0]].append(sniffers[sniffer])
    finally:
        for sniffer in sniffers:
            sniffer.close()
    return receivers
