"""Builds TCP packets without segmentation offload, and segments GSO frames as the kernel does."""

import struct
from dataclasses import dataclass

from datapath.sleeve import frame
from tests.unit.datapath.sleeve.sleeve_pair import ethernet_header, ip_header, pseudo_header_sum

FIN, PSH, ACK, ECE, CWR = 0x01, 0x08, 0x10, 0x40, 0x80


@dataclass(frozen=True, slots=True)
class Packet:
    """The fields of a TCP packet that must survive coalescing and segmentation."""

    port: int
    sequence: int
    payload: bytes
    flags: int = ACK
    window: int = 512
    version: int = 4

    def frame(self, *, has_checksum: bool = False) -> bytes:
        """Return the packet as it is read from a TAP device, with a full checksum or only the pseudo-header's."""
        options = struct.pack("!BBBBII", 1, 1, 8, 10, 7, 9)
        head = (self.port, 5002, self.sequence, 7, 8 << 4, self.flags, self.window, 0, 0)
        tcp = struct.pack("!HHIIBBHHH", *head) + options + self.payload
        ip = ip_header(self.version, len(tcp), frame.TCP)
        check = pseudo_header_sum(self.version, ip, frame.TCP, len(tcp))
        start = 26 + len(ip)
        vnet = struct.pack("<BBHHHH", frame.NEEDS_CSUM, 0, 0, 0, start, 16)
        if has_checksum:
            check = ~frame.fold(check + frame.sum_words(tcp)) & 0xFFFF
            vnet = frame.NO_OFFLOAD
        tcp = tcp[:16] + struct.pack("!H", check) + tcp[18:]
        return vnet + ethernet_header(frame.IPV4 if self.version == 4 else frame.IPV6) + ip + tcp


def packets(data: bytes) -> list[Packet]:
    """Segment a TCP frame as the kernel does, and check its headers."""
    needs_checksum, kind, head_size, segment, l4, _ = struct.unpack_from("<BBHHHH", data)
    version = data[frame.L3_AT] >> 4
    l4_at = frame.L3_AT + (20 if version == 4 else 40)
    ip, tcp = data[frame.L3_AT : l4_at], data[l4_at:]
    size = struct.unpack_from("!H", ip, 2 if version == 4 else 4)[0] - (20 if version == 4 else 0)
    assert size == len(tcp)
    assert version == 6 or frame.checksum(ip) == 0
    port, _, sequence, _, offset, flags, window, check, _ = struct.unpack_from("!HHIIBBHHH", tcp)
    payload = tcp[(offset >> 4) * 4 :]
    expected = pseudo_header_sum(version, ip, frame.TCP, len(tcp))
    if needs_checksum:
        assert (check, l4) == (expected, l4_at - 10)
    else:
        assert frame.fold(expected + frame.sum_words(tcp)) == 0xFFFF
    if kind:
        assert head_size == len(data) - len(payload) - 10
        assert segment < len(payload)
    segments, step = [], segment or len(payload) or 1
    for at in range(0, len(payload) or 1, step):
        segment_flags = flags & ~(0 if at + step >= len(payload) else FIN | PSH) & ~(CWR if at else 0)
        segments.append(
            Packet(port, sequence + at & 0xFFFF_FFFF, payload[at : at + step], segment_flags, window, version),
        )
    return segments
