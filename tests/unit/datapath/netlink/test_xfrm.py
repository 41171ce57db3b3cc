"""Tests the byte-level encoding of XFRM netlink messages, and the parsing of arbitrary responses."""

import random
import socket
import struct
import sys

import pytest

from core.kernel.objects import EspCipher
from core.protocol import key_derivation
from datapath.netlink import client, xfrm
from datapath.netlink.xfrm import IN, OUT, FilterPolicy, Policy, SecurityAssociation, Selector

pytestmark = pytest.mark.skipif(sys.byteorder != "little", reason="the expected bytes are little-endian")
NEIGHBOUR = bytes([10, 1, 2, 3]) + bytes(12)
ANY_ADDRESS = bytes(16)
LIFETIME = b"\xff" * 32 + bytes(32)
INBOUND_SELECTOR = ANY_ADDRESS + NEIGHBOUR + bytes.fromhex("1a80ffff 00000000 0200 00 20 11 000000 00000000 00000000")
"""Selector: destination, source, ports with masks, AF_INET, prefix lengths, UDP, device, user."""
OUTBOUND_SELECTOR = NEIGHBOUR + ANY_ADDRESS + bytes.fromhex("1a80ffff 00000000 0200 20 00 11 000000 00000000 00000000")
INBOUND = SecurityAssociation(Selector("10.1.2.3", None, 6784), "10.1.2.3", "10.9.9.9", 0x12345678, 0x77651A80)
KEY = bytes(range(36))


def test_security_association_is_encoded_in_the_kernel_layout() -> None:
    body = xfrm.encode_association(INBOUND, EspCipher.AES_GCM, KEY)
    info = INBOUND_SELECTOR
    info += bytes([10, 9, 9, 9]) + bytes(12) + bytes.fromhex("12345678 32 000000")
    info += NEIGHBOUR + LIFETIME + bytes(32) + bytes(12)
    # Sequence number, reqid, AF_INET, transport mode, no legacy replay window, ESN.
    info += bytes.fromhex("00000000 801a6577 0200 00 00 80 00000000000000")
    assert body[:224] == info
    aead = b"rfc4106(gcm(aes))".ljust(64, b"\0") + struct.pack("<II", 288, 128) + KEY
    replay = struct.pack("<6I", 128, 0, 0, 0, 0, 4096) + bytes(512)
    assert body[224:] == struct.pack("<HH", 112, 18) + aead + struct.pack("<HH", 540, 23) + replay


def test_chacha20_poly1305_differs_only_in_the_name_of_the_algorithm() -> None:
    aes, chacha = (xfrm.encode_association(INBOUND, cipher, KEY) for cipher in EspCipher)
    assert chacha == aes[:228] + b"rfc7539esp(chacha20,poly1305)".ljust(64, b"\0") + aes[292:]


def test_security_association_id_consists_of_destination_and_spi() -> None:
    expected = bytes([10, 9, 9, 9]) + bytes(12) + bytes.fromhex("12345678 0200 32 00")
    assert xfrm.encode_association_id(INBOUND) == expected


@pytest.mark.parametrize(
    ("policy", "selector", "direction"),
    [
        (Policy(Selector("10.1.2.3", None, 6784), IN, 0x77651A80), INBOUND_SELECTOR, "00"),
        (Policy(Selector(None, "10.1.2.3", 6784), OUT, 0x77651A80, 0x1001), OUTBOUND_SELECTOR, "01"),
    ],
)
def test_policy_is_encoded_with_an_esp_template(policy: Policy, selector: bytes, direction: str) -> None:
    body = xfrm.encode_policy(policy)
    # Priority, index, direction, allow, flags, share.
    info = selector + LIFETIME + bytes(32) + bytes.fromhex(f"00000000 00000000 {direction} 00 00 00 00000000")
    template = ANY_ADDRESS + policy.spi.to_bytes(4, "big") + bytes.fromhex("32 000000 0200 0000") + ANY_ADDRESS
    template += bytes.fromhex("801a6577 00 00 00 00") + b"\xff" * 12
    assert body == info + struct.pack("<HH", 68, 5) + template
    assert xfrm.encode_policy_id(policy) == selector + bytes.fromhex(f"00000000 {direction} 000000")


def test_filter_policy_has_no_esp_template_and_round_trips() -> None:
    blocking = FilterPolicy(Selector(None, None, 6784), IN, 0x7765_0002, is_open=False, family=socket.AF_INET6)
    selector = ANY_ADDRESS + ANY_ADDRESS + bytes.fromhex("1a80ffff 00000000 0a00 00 00 11 000000 00000000 00000000")
    # Priority, index, direction, block, flags, share.
    assert xfrm.encode_filter_policy(blocking) == selector + LIFETIME + bytes(32) + bytes.fromhex(
        "02006577 00000000 00010000 00000000"
    )
    marked = FilterPolicy(Selector(None, "10.1.2.3", 6784), OUT, 0x7765_0001, is_open=True, mark=1 << 28)
    assert xfrm.encode_filter_policy(marked).endswith(
        bytes.fromhex("01006577 00000000 01000000 00000000 0c001500 00000010 00000010")
    )
    assert xfrm.encode_filter_policy_id(marked) == OUTBOUND_SELECTOR + bytes.fromhex(
        "00000000 01000000 0c001500 00000010 00000010"
    )
    for policy in (blocking, marked):
        assert xfrm.decode_filter_policy(xfrm.encode_filter_policy(policy)) == policy
        assert xfrm.decode_policy(xfrm.encode_filter_policy(policy)) is None
    assert xfrm.decode_filter_policy(xfrm.encode_policy(Policy(INBOUND.selector, IN, 7))) is None


def test_ipv6_security_association_uses_af_inet6_in_selector_and_addresses() -> None:
    neighbour = socket.inet_pton(socket.AF_INET6, "2001:db8::3")
    state = SecurityAssociation(Selector("2001:db8::3", None, 6784), "2001:db8::3", "2001:db8::9", 0x12345678, 7)
    body = xfrm.encode_association(state, EspCipher.AES_GCM, KEY)
    assert body[:56] == ANY_ADDRESS + neighbour + bytes.fromhex(
        "1a80ffff 00000000 0a00 00 80 11 000000 00000000 00000000"
    )
    assert body[212:214] == bytes.fromhex("0a00")
    assert xfrm.encode_association_id(state)[20:22] == bytes.fromhex("0a00")


@pytest.mark.parametrize(("remote", "local"), [("10.1.2.3", "10.9.9.9"), ("2001:db8::3", "2001:db8::9")])
def test_security_associations_and_policies_round_trip(remote: str, local: str) -> None:
    for state in (
        SecurityAssociation(Selector(remote, None, 6784), remote, local, 0x12345678, 0x77651A80),
        SecurityAssociation(Selector(None, remote, 6784), None, remote, 0x12345678, 0x77651A80),
    ):
        assert xfrm.decode_association(xfrm.encode_association(state, EspCipher.AES_GCM, KEY)) == state
    policy = Policy(Selector(None, remote, 6784), OUT, 7, 0x1001)
    assert xfrm.decode_policy(xfrm.encode_policy(policy)) == policy


@pytest.mark.parametrize(
    ("at", "value"),
    [
        (35, 0xFE),  # partial port mask
        (40, 10),  # IPv6
        (43, 24),  # a subnet instead of one address
        (44, 6),  # TCP
        (48, 3),  # bound to one interface
        (76, 51),  # AH
        (212, 10),  # IPv6 outer header
        (214, 1),  # tunnel mode
    ],
)
def test_security_associations_with_unexpected_properties_are_ignored(at: int, value: int) -> None:
    body = bytearray(xfrm.encode_association(INBOUND, EspCipher.AES_GCM, KEY))
    assert body[at] != value
    body[at] = value
    assert xfrm.decode_association(bytes(body)) is None


def test_decoding_corrupted_or_truncated_messages_never_raises() -> None:
    rng = random.Random(4)
    policy = FilterPolicy(INBOUND.selector, IN, 7, is_open=True, mark=1 << 28)
    valid = [
        xfrm.encode_association(INBOUND, EspCipher.AES_GCM, KEY),
        xfrm.encode_policy(Policy(INBOUND.selector, IN, 7)),
        xfrm.encode_filter_policy(policy),
    ]
    for _ in range(3000):
        data = bytearray(rng.choice(valid))
        for _ in range(rng.randrange(4)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        truncated = bytes(data[: rng.randrange(len(data) + 1)])
        xfrm.decode_association(truncated)
        xfrm.decode_policy(truncated)
        xfrm.decode_filter_policy(truncated)
        assert len(list(client.messages(truncated))) <= len(truncated) // 16
        assert len(client.attributes(truncated)) <= len(truncated) // 4


def test_derived_keys_differ_by_purpose_direction_and_epoch() -> None:
    secret = bytes(32)
    keys = [
        key_derivation.derive(secret, label, direction, epoch)
        for label in (key_derivation.ESP, key_derivation.SLEEVE)
        for direction in (key_derivation.FROM_DIALLER, key_derivation.FROM_ACCEPTOR)
        for epoch in (0, 1)
    ]
    assert len(set(keys)) == len(keys) == 8
    assert len(key_derivation.derive(secret, key_derivation.ESP, key_derivation.FROM_DIALLER, 0, 36)) == 36
