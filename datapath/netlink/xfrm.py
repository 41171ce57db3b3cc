"""An XFRM netlink client: adds, removes and lists the kernel's IPsec security associations (SAs) and policies.

It supports only transport-mode ESP for one UDP port, and plain allow and block policies. `datapath.ipsec.esp` and
`datapath.firewall.overlay_firewall_by_ipsec` decide which objects are ours; this module knows nothing about neighbours
or sessions.

The functions operate in the network namespace of the calling thread. Messages are packed by hand in host byte order,
because pyroute2 does not support XFRM.

Source: linux/xfrm.h, linux/netlink.h; RFC 4303 (ESP), RFC 4106 (AES-GCM in ESP), RFC 7634 (ChaCha20-Poly1305).
"""

import socket
import struct
import sys
from dataclasses import dataclass

from core.kernel.objects import EspCipher
from datapath.netlink import client
from datapath.netlink.client import CREATE, EXCLUSIVE, attribute, attributes

NETLINK_XFRM = 6
NEW_STATE, DELETE_STATE, GET_STATE = 0x10, 0x11, 0x12
NEW_POLICY, DELETE_POLICY, GET_POLICY, UPDATE_POLICY = 0x13, 0x14, 0x15, 0x19
TEMPLATES, AEAD, MARK, REPLAY_ESN = 5, 18, 21, 23
"""Netlink attribute types (`XFRMA_…`)."""

IN, OUT = 0, 1
BLOCK = 1
"""Action of a policy that drops packets; 0 allows them."""
ESP = socket.IPPROTO_ESP
TRANSPORT = 0
STATE_ESN = 128
ALGORITHMS = {EspCipher.AES_GCM: b"rfc4106(gcm(aes))", EspCipher.CHACHA20_POLY1305: b"rfc7539esp(chacha20,poly1305)"}
"""The kernel's names. Both take keys and salts of the same sizes, and add the same number of bytes to a packet."""
KEY_SIZE, SALT_SIZE = 32, 4
ICV_BITS = 128
REPLAY_WINDOW = 4096
"""In packets; the kernel's maximum. All flows to a neighbour share one SA, and a fair queue (`fq`, `fq_codel`) at the
sender lets one flow's packets overtake thousands of others."""
INFINITE = (1 << 64) - 1

SELECTOR = struct.Struct("=16s16s4s4sHBBB3xiI")
ID = struct.Struct("=16s4sB3x")
SELECTOR_PROTOCOL_AT = 44
"""The offset of `proto` in the selector, with which every SA and policy begins."""
LIFETIME = struct.pack("=8Q", INFINITE, INFINITE, INFINITE, INFINITE, 0, 0, 0, 0)
CURRENT = struct.Struct("=4Q")
STATE_REST = struct.Struct("=12xIIHBBB7x")
STATE_SIZE = 224
POLICY_REST = struct.Struct("=IIBBBB4x")
POLICY_SIZE = 168
TEMPLATE = struct.Struct("=16s4sB3xH2x16sIBBBxIII")
ESN = struct.Struct("=6I")
ANY = bytes(16)
_BITS: dict[int, int] = {socket.AF_INET: 32, socket.AF_INET6: 128}
"""The address length in bits, by family."""


@dataclass(frozen=True, slots=True)
class Selector:
    """The traffic selector of a policy or SA: UDP to one port, optionally from or to one address."""

    source: str | None
    """IP address; None for any."""
    destination: str | None
    """IP address; None for any."""
    port: int
    """UDP destination port."""

    @property
    def family(self) -> int:
        """The address family of the packets; IPv4 if there is no address."""
        return family_of(self.source or self.destination or "")


@dataclass(frozen=True, slots=True)
class SecurityAssociation:
    """A security association without its keys."""

    selector: Selector
    """The traffic that it may carry."""
    source: str | None
    """Outer IP address; None for any."""
    destination: str
    """Outer IP address."""
    spi: int
    """Security parameter index."""
    reqid: int
    """Policies with the same `reqid` may use it."""
    size_bytes: int = 0
    """The bytes processed so far."""


@dataclass(frozen=True, slots=True)
class Policy:
    """A policy that requires transport-mode ESP for all packets that match the selector."""

    selector: Selector
    direction: int
    """`IN` or `OUT`."""
    reqid: int
    """Only SAs with this `reqid` may be used."""
    spi: int = 0
    """The SPI of the only SA that may be used; 0 for any."""


@dataclass(frozen=True, slots=True)
class FilterPolicy:
    """A policy without a template, which allows matching packets in plaintext or blocks them."""

    selector: Selector
    direction: int
    """`IN` or `OUT`."""
    priority: int
    """If several policies match, the one with the lowest value wins."""
    is_open: bool
    """True to allow the packets, False to block them."""
    family: int = socket.AF_INET
    """The address family of the packets and of the selector."""
    mark: int = 0
    """Bits that must be set in a packet's mark."""


def add_association(association: SecurityAssociation, cipher: EspCipher, key: bytes) -> None:
    """Add an SA; `key` is a 32-byte key and a 4-byte salt. Raises: OSError (FileExistsError: the SPI is in use)."""
    client.do(NETLINK_XFRM, NEW_STATE, CREATE | EXCLUSIVE, encode_association(association, cipher, key))


def remove_association(association: SecurityAssociation) -> bool:
    """Remove an SA; return whether it existed. Raises: OSError."""
    return _remove_if_exists(DELETE_STATE, encode_association_id(association))


def associations() -> tuple[SecurityAssociation, ...]:
    """Return all ESP SAs that select a UDP port, including those of other programs. Raises: OSError."""
    decoded = map(decode_association, _dump(GET_STATE))
    return tuple(association for association in decoded if association is not None)


def add_policy(policy: Policy) -> None:
    """Add a policy. Raises: OSError (FileExistsError: there is one with its selector)."""
    client.do(NETLINK_XFRM, NEW_POLICY, 0, encode_policy(policy))


def replace_policy(policy: Policy) -> None:
    """Replace the policy with the same selector atomically. Raises: OSError."""
    client.do(NETLINK_XFRM, UPDATE_POLICY, 0, encode_policy(policy))


def remove_policy(policy: Policy) -> bool:
    """Remove a policy, found by selector and direction; return whether it existed. Raises: OSError."""
    return _remove_if_exists(DELETE_POLICY, encode_policy_id(policy))


def policies() -> tuple[Policy, ...]:
    """Return all policies that require ESP for a UDP port, including those of other programs. Raises: OSError."""
    decoded = map(decode_policy, _dump(GET_POLICY))
    return tuple(policy for policy in decoded if policy is not None)


def add_filter_policy(policy: FilterPolicy) -> None:
    """Add a policy. Raises: OSError (FileExistsError: there is a policy with its selector and mark)."""
    client.do(NETLINK_XFRM, NEW_POLICY, 0, encode_filter_policy(policy))


def remove_filter_policy(policy: FilterPolicy) -> bool:
    """Remove a policy, found by selector, direction and mark; return whether it existed. Raises: OSError."""
    return _remove_if_exists(DELETE_POLICY, encode_filter_policy_id(policy))


def filter_policies() -> tuple[FilterPolicy, ...]:
    """Return all allow and block policies for a UDP port, including those of other programs. Raises: OSError."""
    decoded = map(decode_filter_policy, _dump(GET_POLICY))
    return tuple(policy for policy in decoded if policy is not None)


def _dump(kind: int) -> tuple[bytes, ...]:
    """Return the SAs or policies that select UDP. A VPN gateway has thousands of others. Raises: OSError."""
    udp = bytes((socket.IPPROTO_UDP,))
    return client.dump(NETLINK_XFRM, kind, b"", lambda body: body.startswith(udp, SELECTOR_PROTOCOL_AT)).bodies


def _remove_if_exists(kind: int, payload: bytes) -> bool:
    try:
        client.do(NETLINK_XFRM, kind, 0, payload)
    except FileNotFoundError, ProcessLookupError:
        return False
    return True


def family_of(address: str) -> int:
    """Return the address family of an IP address."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def encode_association(association: SecurityAssociation, cipher: EspCipher, key: bytes) -> bytes:
    """Return the payload of NEW_STATE."""
    assert len(key) == KEY_SIZE + SALT_SIZE, "a key and a salt"
    aead = struct.pack("=64sII", ALGORITHMS[cipher], len(key) * 8, ICV_BITS) + key
    words = REPLAY_WINDOW // 32
    replay = ESN.pack(words, 0, 0, 0, 0, REPLAY_WINDOW) + bytes(4 * words)
    family = family_of(association.destination)
    body = _selector(association.selector) + _id(association.destination, association.spi)
    body += _address(association.source) + LIFETIME
    body += CURRENT.pack(0, 0, 0, 0) + STATE_REST.pack(0, association.reqid, family, TRANSPORT, 0, STATE_ESN)
    assert len(body) == STATE_SIZE, "struct xfrm_usersa_info"
    return body + attribute(AEAD, aead) + attribute(REPLAY_ESN, replay)


def encode_association_id(association: SecurityAssociation) -> bytes:
    """Return the payload of DELETE_STATE."""
    family = family_of(association.destination)
    return struct.pack("=16s4sHBx", _address(association.destination), association.spi.to_bytes(4, "big"), family, ESP)


def decode_association(payload: bytes) -> SecurityAssociation | None:
    """Parse an SA from a netlink response; return None if it is of a kind that this module does not support."""
    if len(payload) < STATE_SIZE:
        return None
    selector = _read_selector(payload)
    destination, spi, protocol = ID.unpack_from(payload, SELECTOR.size)
    offset = SELECTOR.size + ID.size
    source = payload[offset : offset + 16]
    size_bytes = CURRENT.unpack_from(payload, offset + 16 + len(LIFETIME))[0]
    offset += 16 + len(LIFETIME) + CURRENT.size
    _, reqid, family, mode, _, _ = STATE_REST.unpack_from(payload, offset)
    if selector is None or (protocol, family, mode) != (ESP, selector.family, TRANSPORT) or spi == bytes(4):
        return None
    target = _read_address(destination, family)
    if target is None:
        return None
    return SecurityAssociation(
        selector, _read_address(source, family), target, int.from_bytes(spi, "big"), reqid, size_bytes
    )


def encode_policy(policy: Policy) -> bytes:
    """Return the payload of NEW_POLICY and UPDATE_POLICY."""
    body = _selector(policy.selector) + LIFETIME + CURRENT.pack(0, 0, 0, 0)
    body += POLICY_REST.pack(0, 0, policy.direction, 0, 0, 0)
    assert len(body) == POLICY_SIZE, "struct xfrm_userpolicy_info"
    all_algorithms, family = 0xFFFFFFFF, policy.selector.family
    template = TEMPLATE.pack(
        ANY,
        policy.spi.to_bytes(4, "big"),
        ESP,
        family,
        ANY,
        policy.reqid,
        TRANSPORT,
        0,
        0,
        all_algorithms,
        all_algorithms,
        all_algorithms,
    )
    return body + attribute(TEMPLATES, template)


def encode_policy_id(policy: Policy) -> bytes:
    """Return the payload of DELETE_POLICY."""
    return _selector(policy.selector) + struct.pack("=IB3x", 0, policy.direction)


def decode_policy(payload: bytes) -> Policy | None:
    """Parse a policy from a netlink response; return None if it is of a kind that this module does not support."""
    if len(payload) < POLICY_SIZE:
        return None
    selector = _read_selector(payload)
    _, _, direction, action, _, _ = POLICY_REST.unpack_from(payload, SELECTOR.size + len(LIFETIME) + CURRENT.size)
    template = client.value_of(payload[POLICY_SIZE:], TEMPLATES)
    if selector is None or action != 0 or len(template) != TEMPLATE.size:
        return None
    _, spi, protocol, _, _, reqid, mode, _, is_optional, *_ = TEMPLATE.unpack(template)
    if (protocol, mode, is_optional) != (ESP, TRANSPORT, 0) or direction not in (IN, OUT):
        return None
    return Policy(selector, direction, reqid, int.from_bytes(spi, "big"))


def encode_filter_policy(policy: FilterPolicy) -> bytes:
    """Return the payload of NEW_POLICY for a filter policy."""
    body = _selector(policy.selector, policy.family) + LIFETIME + CURRENT.pack(0, 0, 0, 0)
    body += POLICY_REST.pack(policy.priority, 0, policy.direction, 0 if policy.is_open else BLOCK, 0, 0)
    return body + _mark(policy.mark)


def encode_filter_policy_id(policy: FilterPolicy) -> bytes:
    """Return the payload of DELETE_POLICY for a filter policy."""
    return _selector(policy.selector, policy.family) + struct.pack("=IB3x", 0, policy.direction) + _mark(policy.mark)


def decode_filter_policy(payload: bytes) -> FilterPolicy | None:
    """Parse a filter policy from a netlink response; return None if it is of any other kind."""
    if len(payload) < POLICY_SIZE:
        return None
    family = SELECTOR.unpack_from(payload)[4]
    selector = _read_selector(payload)
    offset = SELECTOR.size + len(LIFETIME) + CURRENT.size
    priority, _, direction, action, _, _ = POLICY_REST.unpack_from(payload, offset)
    attrs = attributes(payload[POLICY_SIZE:])
    if selector is None or TEMPLATES in attrs or direction not in (IN, OUT) or action not in (0, BLOCK):
        return None
    mark = attrs.get(MARK, bytes(8))
    if mark[:4] != mark[4:]:
        return None
    return FilterPolicy(selector, direction, priority, action == 0, family, int.from_bytes(mark[:4], sys.byteorder))


def _mark(bits: int) -> bytes:
    return attribute(MARK, struct.pack("=II", bits, bits)) if bits else b""


def _selector(selector: Selector, family: int | None = None) -> bytes:
    family = selector.family if family is None else family
    lengths = (0 if address is None else _BITS[family] for address in (selector.destination, selector.source))
    return SELECTOR.pack(
        _address(selector.destination),
        _address(selector.source),
        selector.port.to_bytes(2, "big") + b"\xff\xff",
        bytes(4),
        family,
        *lengths,
        socket.IPPROTO_UDP,
        0,
        0,
    )


def _read_selector(payload: bytes) -> Selector | None:
    fields = SELECTOR.unpack_from(payload)
    destination, source, dport, sport, family, destination_bits, source_bits, protocol, device, _ = fields
    if family not in _BITS or (protocol, device) != (socket.IPPROTO_UDP, 0):
        return None
    if dport[2:] != b"\xff\xff" or sport != bytes(4):
        return None
    for address, size in ((source, source_bits), (destination, destination_bits)):
        if size != (0 if address == ANY else _BITS[family]):
            return None
    port = int.from_bytes(dport[:2], "big")
    return Selector(_read_address(source, family), _read_address(destination, family), port)


def _id(destination: str, spi: int) -> bytes:
    return ID.pack(_address(destination), spi.to_bytes(4, "big"), ESP)


def _address(address: str | None) -> bytes:
    return ANY if address is None else socket.inet_pton(family_of(address), address).ljust(16, b"\0")


def _read_address(data: bytes, family: int) -> str | None:
    return None if data == ANY else socket.inet_ntop(family, data[: _BITS[family] // 8])
