"""Sends gratuitous ARP and unsolicited neighbour advertisements.

`announce` is called when a container gets an address or moves, so that stale neighbour cache entries are updated at
once.
"""

import ipaddress
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

ANNOUNCEMENTS = 2
"""Packets for each address. One may get lost while the ports of the bridge come up."""
ETHERTYPE_ARP = 0x0806
ETHERTYPE_IPV6 = 0x86DD
ICMPV6 = 58
ALL_NODES = ipaddress.IPv6Address("ff02::1")
ADVERTISEMENT = 136
ROUTER = 0x8000_0000
OVERRIDE = 0x2000_0000
"""The flag that makes receivers replace an existing entry in their caches."""
TARGET_LINK_ADDRESS = 2
HOP_LIMIT = 255
"""Receivers ignore advertisements with a smaller value, because these have passed a router (RFC 4861 §7.1.2)."""
CLOSING_MAX = 16
"""Sockets that are closed at the same time."""
_closing = ThreadPoolExecutor(CLOSING_MAX, "announce")


def announce(ifname: str, mac: str, addresses: tuple[str, ...], *, is_router: bool = False) -> None:
    """Announce addresses from an interface in the calling thread's network namespace. Raises: OSError."""
    own = bytes.fromhex(mac.replace(":", ""))
    # With protocol 0 the socket receives nothing. Otherwise the kernel would wait for an RCU grace period to create it.
    sender = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    try:
        for cidr in addresses:
            frame = announcement(own, ipaddress.ip_interface(cidr).ip, is_router=is_router)
            for _ in range(ANNOUNCEMENTS):
                sender.sendto(frame, (ifname, int.from_bytes(frame[12:14], "big")))
    finally:
        # Closing always waits for an RCU grace period, about 15 ms, so do it in the background.
        _closing.submit(sender.close)


def announcement(mac: bytes, ip: ipaddress.IPv4Address | ipaddress.IPv6Address, *, is_router: bool = False) -> bytes:
    """Return the broadcast frame that announces an IPv4 or IPv6 address."""
    if isinstance(ip, ipaddress.IPv4Address):
        return gratuitous_arp(mac, ip)
    return unsolicited_advertisement(mac, ip, is_router=is_router)


def gratuitous_arp(mac: bytes, ip: ipaddress.IPv4Address) -> bytes:
    """Return an ARP announcement. Source: RFC 5227 §3."""
    ethernet = b"\xff" * 6 + mac + struct.pack("!H", ETHERTYPE_ARP)
    return ethernet + struct.pack("!HHBBH6s4s6s4s", 1, 0x0800, 6, 4, 1, mac, ip.packed, bytes(6), ip.packed)


def unsolicited_advertisement(mac: bytes, ip: ipaddress.IPv6Address, *, is_router: bool = False) -> bytes:
    """Return an unsolicited neighbour advertisement. Source: RFC 4861 §4.4 and §7.2.6."""
    head = struct.pack("!BBHI", ADVERTISEMENT, 0, 0, OVERRIDE | ROUTER if is_router else OVERRIDE) + ip.packed
    message = head + struct.pack("!BB", TARGET_LINK_ADDRESS, 1) + mac
    pseudo = ip.packed + ALL_NODES.packed + struct.pack("!II", len(message), ICMPV6)
    message = message[:2] + struct.pack("!H", checksum(pseudo + message)) + message[4:]
    packet = struct.pack("!IHBB", 6 << 28, len(message), ICMPV6, HOP_LIMIT) + ip.packed + ALL_NODES.packed + message
    group = b"\x33\x33" + ALL_NODES.packed[-4:]
    return group + mac + struct.pack("!H", ETHERTYPE_IPV6) + packet


def checksum(data: bytes) -> int:
    """Return the Internet checksum of an even number of bytes. Source: RFC 1071."""
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
