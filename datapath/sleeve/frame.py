"""Parses and rewrites, in place, the headers of the frames on the TAP device of the sleeve (the userspace transport).

A frame consists of a virtio-net header, an Ethernet header with three VLAN tags, and the packet. The tags identify the
next hop, the source host and the destination host (`bpf/weave.bpf.c`).

A TCP or UDP GSO frame, called a super-frame, is sent as several datagrams that each repeat its headers (the template).
If some of them are lost, `fix_run` corrects the headers so that the consecutive ones that arrived form a valid frame.

Source: virtio 1.2 §5.1.6; RFC 1071 and 1624 (checksums), 9293 (TCP), 8200 (IPv6).
"""

import struct

VNET_SIZE = 10
"""The size of the virtio-net header in bytes."""
TAGS_AT = VNET_SIZE + 12
"""The offset of the first tag's TPID. Its TCI follows, then the other two tags."""
L3_AT = TAGS_AT + 12 + 2
"""The offset of the IP header, after three tags and the EtherType."""
FRAME_SIZE_MAX = VNET_SIZE + 26 + 65_535
"""Size of the largest frame in bytes: the largest IP packet with all headers before it."""
TAG_TYPES = (0x88A8, 0x8100)
"""The valid TPIDs: 802.1ad and 802.1Q."""
PROBE_TYPE, PROBE_TYPE_IPV6 = 0x88B5, 0x88B6
"""The EtherTypes of probes over VXLAN with IPv4 and with IPv6: IEEE's local experimental values."""
IPV4, IPV6 = 0x0800, 0x86DD
NEEDS_CSUM = 1
GSO_TCPV4, GSO_TCPV6, GSO_UDP = 1, 4, 5
GSO_ECN = 0x80
TCP, UDP = 6, 17
TEMPLATE_MAX = 255
"""Largest template in bytes; the field in the datagram's header has 8 bits. All options of IPv4 and TCP fit."""
NO_OFFLOAD = bytes(VNET_SIZE)
"""The virtio-net header of a frame that needs neither a checksum nor segmentation."""

_VNET = struct.Struct("<BBHHHH")
_TAGS = struct.Struct("!HHHHHHH")
_TAG_TYPES_AND_VIA = struct.Struct("!HHHxxH")
_KIND_AND_TAGS = struct.Struct("!xB20xHHHxxH")
_VIA = struct.Struct("!H")
_FIN_PSH, _CWR = 0x09, 0x80


def tags(view: memoryview) -> tuple[int, int, int] | None:
    """Return the TCIs of the three tags, outermost first: neighbour, source and destination. Each has 4 priority bits
    and a 12-bit short ID. Return None unless the frame has three tags."""
    if len(view) < L3_AT:
        return None
    one, via, two, source, three, destination, _ = _TAGS.unpack_from(view, TAGS_AT)
    if one not in TAG_TYPES or two not in TAG_TYPES or three not in TAG_TYPES:
        return None
    return via, source, destination


def small_via(view: memoryview) -> int:
    """Return the short ID of a frame's next hop, or -1 if it is a super-frame or does not have three tags."""
    kind, one, via, two, three = _KIND_AND_TAGS.unpack_from(view)
    if kind & ~GSO_ECN or one not in TAG_TYPES or two not in TAG_TYPES or three not in TAG_TYPES:
        return -1
    return int(via & 0xFFF)


def set_via(view: memoryview, number: int) -> None:
    """Write the neighbour's short ID into the outermost tag, keeping the priority bits."""
    view[TAGS_AT + 2] = view[TAGS_AT + 2] & 0xF0 | number >> 8
    view[TAGS_AT + 3] = number & 0xFF


def replace_via(view: memoryview, number: int) -> bool:
    """Like `set_via`, but only if the frame has three tags; return whether it does."""
    if len(view) < L3_AT:
        return False
    one, via, two, three = _TAG_TYPES_AND_VIA.unpack_from(view, TAGS_AT)
    if one not in TAG_TYPES or two not in TAG_TYPES or three not in TAG_TYPES:
        return False
    _VIA.pack_into(view, TAGS_AT + 2, via & 0xF000 | number)
    return True


def ether_type(view: memoryview) -> int:
    """Return the EtherType that follows the tags."""
    return view[L3_AT - 2] << 8 | view[L3_AT - 1]


def gso(view: memoryview) -> int:
    """Return the GSO type, such as `GSO_TCPV4`, or 0 if this is not a super-frame."""
    return view[1] & ~GSO_ECN


def gso_size(view: memoryview) -> int:
    """Return the segment size of a super-frame in bytes."""
    return view[4] | view[5] << 8


def template_size(view: memoryview) -> int:
    """Return the size of all headers of a super-frame in bytes, or 0 if it cannot be segmented."""
    flags, kind, _, segment, l4, csum_offset = _VNET.unpack_from(view)
    kind &= ~GSO_ECN
    l4_at = VNET_SIZE + l4
    if not flags & NEEDS_CSUM or segment == 0 or l4_at + 20 > len(view) or l4_at < L3_AT + 20:
        return 0
    version = view[L3_AT] >> 4
    if version == 6:
        is_supported = ether_type(view) == IPV6 and l4_at == L3_AT + 40
    else:
        is_supported = version == 4 and ether_type(view) == IPV4 and l4_at == L3_AT + (view[L3_AT] & 0xF) * 4
    if not is_supported:
        return 0
    if kind in (GSO_TCPV4, GSO_TCPV6):
        size, checksum_at = l4_at + (view[l4_at + 12] >> 4) * 4, 16
        if size < l4_at + 20:
            return 0
    elif kind == GSO_UDP:
        size, checksum_at = l4_at + 8, 6
    else:
        return 0
    return size if csum_offset == checksum_at and size <= min(TEMPLATE_MAX, len(view) - 1) else 0


def set_slice(view: memoryview, size: int) -> None:
    """Store the payload size per datagram in the template. The last datagram of a run may carry less.

    The value replaces `hdr_len`, a hint that the receiver can recompute.
    """
    view[2] = size & 0xFF
    view[3] = size >> 8


def slice_size(view: memoryview) -> int:
    """Return the number that `set_slice` has stored."""
    return view[2] | view[3] << 8


def restore(view: memoryview, template: int) -> None:
    """Restore `hdr_len` in a super-frame that has arrived complete."""
    set_slice(view, template - VNET_SIZE)


def fix_run(view: memoryview, template: int, skipped: int, *, has_end: bool) -> None:
    """Correct the headers of a frame that has only a part of a super-frame's payload, from byte `skipped` on.

    The template must be one that `template_size` accepts.
    """
    restore(view, template)
    flags, kind, hdr_len, segment, l4, csum_offset = _VNET.unpack_from(view)
    l4_at, l4_size = VNET_SIZE + l4, len(view) - VNET_SIZE - l4
    is_udp = kind & ~GSO_ECN == GSO_UDP
    if len(view) - template <= segment:
        _VNET.pack_into(view, 0, flags, 0, hdr_len, 0, l4, csum_offset)
    if view[L3_AT] >> 4 == 4:
        _fix_ipv4(view, skipped // segment)
        addresses = view[L3_AT + 12 : L3_AT + 20]
    else:
        struct.pack_into("!H", view, L3_AT + 4, len(view) - L3_AT - 40)
        addresses = view[L3_AT + 8 : L3_AT + 40]
    if is_udp:
        struct.pack_into("!H", view, l4_at + 4, l4_size)
    else:
        sequence = struct.unpack_from("!I", view, l4_at + 4)[0]
        struct.pack_into("!I", view, l4_at + 4, sequence + skipped & 0xFFFF_FFFF)
        if not has_end:
            view[l4_at + 13] &= ~_FIN_PSH & 0xFF
        if skipped:
            view[l4_at + 13] &= ~_CWR & 0xFF
    pseudo = fold(sum_words(addresses) + (UDP if is_udp else TCP) + l4_size)
    struct.pack_into("!H", view, l4_at + csum_offset, pseudo)


def _fix_ipv4(view: memoryview, segments: int) -> None:
    """Set length, identification and checksum of an IPv4 header whose payload begins after `segments` segments."""
    header_size = (view[L3_AT] & 0xF) * 4
    identification = struct.unpack_from("!H", view, L3_AT + 4)[0]
    struct.pack_into("!HH", view, L3_AT + 2, len(view) - L3_AT, identification + segments & 0xFFFF)
    struct.pack_into("!H", view, L3_AT + 10, 0)
    struct.pack_into("!H", view, L3_AT + 10, checksum(view[L3_AT : L3_AT + header_size]))


def checksum(data: memoryview | bytes) -> int:
    """Return the Internet checksum of bytes."""
    return ~fold(sum_words(data)) & 0xFFFF


def sum_words(data: memoryview | bytes) -> int:
    """Return the sum of the 16-bit words in `data`, padding the last one with zero."""
    even_size = len(data) & ~1
    total: int = sum(struct.unpack(f"!{even_size // 2}H", data[:even_size]))
    return total + (data[-1] << 8 if len(data) & 1 else 0)


def fold(total: int) -> int:
    """Fold a sum of 16-bit words into a 16-bit ones' complement sum."""
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return total
