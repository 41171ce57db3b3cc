"""Tests building ARP and NDP probes for duplicate address detection, and parsing the replies."""

import ipaddress
import struct

from hypothesis import given
from hypothesis import strategies as st

from datapath.devices.duplicate_address_detection import parse, probe
from datapath.devices.gratuitous_arp import ETHERTYPE_ARP, ETHERTYPE_IPV6, gratuitous_arp, unsolicited_advertisement

MAC = bytes.fromhex("02aabbccddee")
IPV4, IPV6 = ipaddress.IPv4Address("10.32.0.1"), ipaddress.IPv6Address("fd00::abcd:1234")


def test_arp_and_ndp_probes_use_the_unspecified_source_address() -> None:
    arp = probe(MAC, IPV4)
    assert arp[:12] == b"\xff" * 6 + MAC
    assert arp[20:22] == b"\x00\x01"
    assert (arp[28:32], arp[38:42]) == (bytes(4), IPV4.packed)
    solicitation = probe(MAC, IPV6)
    assert solicitation[:6] == bytes.fromhex("3333ffcd1234")
    assert (solicitation[22:38], solicitation[62:78]) == (bytes(16), IPV6.packed)


def test_neighbour_solicitation_has_a_valid_checksum() -> None:
    solicitation = probe(MAC, IPV6)
    message = solicitation[54:]
    whole = solicitation[22:54] + struct.pack("!II", len(message), 58) + message
    total = sum(struct.unpack(f"!{len(whole) // 2}H", whole))
    assert (total & 0xFFFF) + (total >> 16) == 0xFFFF


def test_arp_and_ndp_replies_are_parsed_and_requests_are_ignored() -> None:
    reply = bytearray(gratuitous_arp(MAC, IPV4))
    assert parse(ETHERTYPE_ARP, bytes(reply)) is None
    reply[21] = 2
    assert parse(ETHERTYPE_ARP, bytes(reply)) == (IPV4, "02:aa:bb:cc:dd:ee")
    assert parse(ETHERTYPE_IPV6, unsolicited_advertisement(MAC, IPV6)) == (IPV6, "02:aa:bb:cc:dd:ee")
    for kind, address in ((ETHERTYPE_ARP, IPV4), (ETHERTYPE_IPV6, IPV6)):
        assert parse(kind, probe(MAC, address)) is None


@given(st.sampled_from((ETHERTYPE_ARP, ETHERTYPE_IPV6)), st.binary(max_size=256))
def test_parsing_arbitrary_bytes_never_raises(kind: int, frame: bytes) -> None:
    parsed = parse(kind, frame)
    assert parsed is None or len(frame) >= 42
