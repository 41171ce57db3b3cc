"""Generates ICMP "fragmentation needed" and ICMPv6 "packet too big" errors for packets that exceed the tunnel's MTU.

The worker process of the userspace tunnel (the sleeve) calls this for frames from the TAP device, and writes the
error back to the device. The error's source address is the packet's destination, as if a router near that host had sent
it. No error is sent in response to ICMP errors, non-initial fragments or multicast (RFC 1122 §3.2.2). Source: RFC 792
and 1191 (IPv4, type 3 code 4), RFC 4443 §3.2 (IPv6, type 2).
"""

import struct

from datapath.sleeve import frame

IPV6_MTU_MIN = 1_280
"""The minimum IPv6 MTU. An error must not report less, so on smaller paths the sleeve fragments the frame."""
QUOTE_V4 = 548
"""How many bytes of the original packet an error quotes; RFC 1812 §4.3.2.3 allows 576 in total."""
QUOTE_V6 = IPV6_MTU_MIN - 48
ANSWERS_MAX = 100
"""The rate limit in errors per second, like the kernel's own."""
_ICMP, _ICMPV6 = 1, 58
_FRAGMENT_MASK = 0x1FFF
_DF = 0x4000
_ECHO_TYPES_V4 = (0, 8)
_V6_INFORMATIVE = 0x80


def must_not_fragment(view: memoryview, room: int) -> bool:
    """Return whether an oversized packet must be rejected with an ICMP error. `room` is the tunnel's MTU.

    That applies to IPv4 with the DF flag, and to IPv6 unless `room` is below the minimum IPv6 MTU. Multicast gets no
    errors, so it is always fragmented.
    """
    kind = frame.ether_type(view)
    if view[frame.VNET_SIZE] & 1:
        return False
    if kind == frame.IPV4 and len(view) >= frame.L3_AT + 20:
        return bool(view[frame.L3_AT + 6] << 8 & _DF)
    return kind == frame.IPV6 and len(view) >= frame.L3_AT + 40 and room >= IPV6_MTU_MIN


def answer(view: memoryview, mtu: int, via: int) -> bytes | None:
    """Return a frame with the ICMP error that reports `mtu`, or None if no error may be sent.

    The frame is tagged as if it came from the neighbour `via`.
    """
    tags = frame.tags(view)
    assert tags is not None, "the frame must be tagged"
    packet = bytes(view[frame.L3_AT :])
    body = _v4(packet, mtu) if frame.ether_type(view) == frame.IPV4 else _v6(packet, mtu)
    if body is None:
        return None
    start = frame.VNET_SIZE
    to_via, source, _ = tags
    # The error goes back to the host where the frame entered the overlay, with the frame's remaining TTL.
    new_tags = (to_via & 0xF000 | via, source & 0xF000 | via, source & 0x0FFF)
    types = [bytes(view[frame.TAGS_AT + 4 * index : frame.TAGS_AT + 4 * index + 2]) for index in range(3)]
    tagged = b"".join(kind + struct.pack("!H", value) for kind, value in zip(types, new_tags, strict=True))
    addresses = bytes(view[start + 6 : start + 12]) + bytes(view[start : start + 6])
    return frame.NO_OFFLOAD + addresses + tagged + bytes(view[frame.L3_AT - 2 : frame.L3_AT]) + body


class PacketTooBigReplies:
    """Generates ICMP errors with a rate limit."""

    def __init__(self) -> None:
        self._count = 0
        self._since_ms = 0

    def answer(self, view: memoryview, mtu: int, via: int, now_ms: int) -> bytes | None:
        """Like the function `answer`, but return None if the limit for this second has been reached."""
        if now_ms - self._since_ms >= 1_000:
            self._count, self._since_ms = 0, now_ms
        reply = answer(view, mtu, via) if self._count < ANSWERS_MAX else None
        self._count += reply is not None
        return reply


def _v4(packet: bytes, mtu: int) -> bytes | None:
    header_size = (packet[0] & 0xF) * 4
    fragment = struct.unpack_from("!H", packet, 6)[0] & _FRAGMENT_MASK
    is_multicast_or_unspecified = packet[16] >= 224 or packet[12] >= 224 or packet[12] == 0
    if packet[0] >> 4 != 4 or not 20 <= header_size <= len(packet) or fragment or is_multicast_or_unspecified:
        return None
    if packet[9] == _ICMP and (len(packet) <= header_size or packet[header_size] not in _ECHO_TYPES_V4):
        return None
    quote = packet[:QUOTE_V4]
    message = struct.pack("!BBHHH", 3, 4, 0, 0, mtu) + quote
    message = message[:2] + struct.pack("!H", frame.checksum(message)) + message[4:]
    head = struct.pack("!BBHHHBBH", 0x45, 0xC0, 20 + len(message), 0, _DF, 64, _ICMP, 0) + packet[16:20] + packet[12:16]
    return head[:10] + struct.pack("!H", frame.checksum(head)) + head[12:] + message


def _v6(packet: bytes, mtu: int) -> bytes | None:
    is_error = packet[6] == _ICMPV6 and (len(packet) < 41 or not packet[40] & _V6_INFORMATIVE)
    is_multicast_or_unspecified = packet[8] == 0xFF or packet[24] == 0xFF or packet[8:24] == bytes(16)
    if packet[0] >> 4 != 6 or is_error or is_multicast_or_unspecified:
        return None
    quote = packet[:QUOTE_V6]
    message = struct.pack("!BBHI", 2, 0, 0, mtu) + quote
    addresses = packet[24:40] + packet[8:24]
    total = frame.sum_words(addresses) + _ICMPV6 + len(message) + frame.sum_words(message)
    message = message[:2] + struct.pack("!H", ~frame.fold(total) & 0xFFFF) + message[4:]
    return struct.pack("!IHBB", 6 << 28, len(message), _ICMPV6, 64) + addresses + message
