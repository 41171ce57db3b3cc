"""Tests the ICMP "fragmentation needed" and ICMPv6 "packet too big" responses to oversized packets."""

import struct

from datapath.sleeve import frame, icmp
from tests.unit.datapath.sleeve.sleeve_pair import ethernet_header, ip_header


def packet(version: int, size: int, protocol: int = 17, payload: bytes = b"") -> bytearray:
    kind = frame.IPV4 if version == 4 else frame.IPV6
    body = payload + bytes(size - len(payload))
    return bytearray(frame.NO_OFFLOAD + ethernet_header(kind) + ip_header(version, size, protocol) + body)


def test_icmp_fragmentation_needed_has_the_mtu_and_valid_headers() -> None:
    oversized = packet(4, 2000)
    assert icmp.must_not_fragment(memoryview(oversized), 1386)
    response = icmp.answer(memoryview(oversized), 1386, 0x99)
    assert response is not None
    view = memoryview(response)
    assert frame.tags(view) == (0x5099, 0x2099, 0x0456)
    assert response[10:16] == oversized[16:22]
    assert response[16:22] == oversized[10:16]
    assert frame.checksum(view[frame.L3_AT : frame.L3_AT + 20]) == 0
    assert frame.checksum(view[frame.L3_AT + 20 :]) == 0
    assert response[frame.L3_AT + 12 : frame.L3_AT + 20] == bytes((10, 32, 0, 2, 10, 32, 0, 1))
    assert response[frame.L3_AT + 9] == 1
    assert struct.unpack_from("!BB2xHH", response, frame.L3_AT + 20) == (3, 4, 0, 1386)
    assert response[frame.L3_AT + 28 :] == oversized[frame.L3_AT : frame.L3_AT + 548]


def test_icmpv6_packet_too_big_has_the_mtu_and_is_not_required_below_1280() -> None:
    oversized = packet(6, 2000)
    assert icmp.must_not_fragment(memoryview(oversized), 1386)
    assert not icmp.must_not_fragment(memoryview(oversized), 1279)
    response = icmp.answer(memoryview(oversized), 1386, 0x99)
    assert response is not None
    message = response[frame.L3_AT + 40 :]
    assert struct.unpack_from("!BB2xI", message) == (2, 0, 1386)
    pseudo = frame.sum_words(response[frame.L3_AT + 8 : frame.L3_AT + 40]) + 58 + len(message)
    assert frame.fold(pseudo + frame.sum_words(message)) == 0xFFFF
    assert len(response) - frame.L3_AT <= 1280


def test_packets_without_df_multicast_and_non_ip_frames_may_be_fragmented() -> None:
    without_df = packet(4, 2000)
    without_df[frame.L3_AT + 6] = 0
    assert not icmp.must_not_fragment(memoryview(without_df), 1386)
    multicast = packet(4, 2000)
    multicast[10] |= 1
    assert not icmp.must_not_fragment(memoryview(multicast), 1386)
    other = memoryview(bytearray(frame.NO_OFFLOAD + ethernet_header(0x88B6) + bytes(2000)))
    assert not icmp.must_not_fragment(other, 1386)


def test_no_icmp_error_is_sent_for_icmp_errors_fragments_or_multicast() -> None:
    assert icmp.answer(memoryview(packet(4, 2000, 1, b"\x03\x04")), 1386, 1) is None
    assert icmp.answer(memoryview(packet(4, 2000, 1, b"\x08\x00")), 1386, 1) is not None
    assert icmp.answer(memoryview(packet(6, 2000, 58, b"\x02\x00")), 1386, 1) is None
    assert icmp.answer(memoryview(packet(6, 2000, 58, b"\x80\x00")), 1386, 1) is not None
    fragment = packet(4, 2000)
    fragment[frame.L3_AT + 7] = 9
    assert icmp.answer(memoryview(fragment), 1386, 1) is None
    multicast = packet(4, 2000)
    multicast[frame.L3_AT + 16] = 224
    assert icmp.answer(memoryview(multicast), 1386, 1) is None
    multicast_v6 = packet(6, 2000)
    multicast_v6[frame.L3_AT + 24] = 0xFF
    assert icmp.answer(memoryview(multicast_v6), 1386, 1) is None
