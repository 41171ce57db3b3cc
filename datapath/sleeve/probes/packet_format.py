"""Encodes and decodes the liveness probes with which two hosts test the paths between them.

A probe of the userspace transport (the sleeve) is a short message, which is authenticated like any other datagram. A
probe of the kernel's VXLAN path is an Ethernet frame of its own. VXLAN does not authenticate frames, so the payload of
that frame includes a keyed hash:

    byte 0      version: 1
    byte 1      flags
    byte 2-3    size of the payload in bytes, big-endian
    byte 4-11   identifies the tunnel and the direction (`datapath.sleeve.keys.tag`)
    byte 12-19  counter, ascending
    byte 20-35  keyed BLAKE2b hash of all other bytes
    byte 36-37  maximum time until the next probe in milliseconds, big-endian
    byte 38-45  stamp for measuring the round-trip time and the loss
    byte 46-    zero padding; a full-size probe tests whether the largest frames get through

A stamp (`core.mesh.transports.link_meter`) has the probe's number (2 bytes), the echoed number (2), the time for which
the echo was held in microseconds (3), and the count of received probes (1). In a message, it may follow the time until
the next probe.
"""

import struct
from dataclasses import dataclass
from hashlib import blake2b
from hmac import compare_digest

from core.mesh.transports.link_meter import Stamp
from datapath.sleeve import frame

HEARS, ASKS, IS_FULL, HEARS_SMALL, HAS_AES, ANSWERS = 1, 2, 4, 8, 16, 32
"""The probe flags, in order: the sender receives the other end's probes; it requests a reply; the probe has full size,
or substitutes for one (`full_size`); the sender receives small probes; it has fast AES; the probe is a reply."""
PROBE, SIZE, SIZE_ACK, STREAM_PROBE = 1, 2, 3, 4
"""The message types: a sleeve probe (its value is the flags), a path MTU probe, its acknowledgement, and a TCP stream
probe (flags). The last has its own type, so that an attacker cannot replay captured sleeve datagrams to impersonate the
neighbour on a stream."""
MESSAGE = struct.Struct("!BH")
"""Kind and value of a message."""
PAUSE = struct.Struct("!H")
"""Follows the flags of a probe: milliseconds until the next one at the latest."""
SMALL_SIZE = 46
"""Payload of a small probe in bytes; it makes an Ethernet frame of the smallest size."""
IPV6_SIZE = 16
"""Bytes of an IPv6 address."""
VERSION = 1

_HEAD = struct.Struct("!BBH8sQ")
_MAC_SIZE = 16
_MAC_END = _HEAD.size + _MAC_SIZE
_STAMP = struct.Struct("!HHI")
_ETHERNET = struct.Struct("!2s4s2s4sH")


@dataclass(frozen=True, slots=True)
class FastProbe:
    """One probe of the fast datapath."""

    flags: int
    tag: bytes
    """Session and direction, 8 bytes."""
    counter: int
    """Ascending in each direction of a session."""
    size: int
    """Payload in bytes, at least `SMALL_SIZE`."""
    pause_ms: int = 0
    """The maximum time until the next probe; 0 if the sender does not announce it."""
    stamp: Stamp | None = None


def encode(probe: FastProbe, key: bytes) -> bytes:
    """Return the payload of a probe's frame."""
    head = _HEAD.pack(VERSION, probe.flags, probe.size, probe.tag, probe.counter)
    rest = (PAUSE.pack(probe.pause_ms) + _pack_stamp(probe.stamp)).ljust(probe.size - _MAC_END, b"\0")
    return head + _mac(key, head, rest) + rest


def tag_of(payload: memoryview) -> bytes | None:
    """Return the tag (session and direction) in a payload, not verified yet; None if it is not a probe."""
    if len(payload) < SMALL_SIZE or payload[0] != VERSION:
        return None
    return bytes(payload[4:12])


def decode(payload: memoryview, key: bytes) -> FastProbe | None:
    """Return the probe in a payload; None when it is not authentic or not complete."""
    _, flags, size, tag, counter = _HEAD.unpack_from(payload)
    if size != len(payload):
        return None
    expected = _mac(key, payload[: _HEAD.size], payload[_MAC_END:])
    if not compare_digest(expected, payload[_HEAD.size : _MAC_END]):
        return None
    (pause_ms,) = PAUSE.unpack_from(payload, _MAC_END)
    return FastProbe(flags, tag, counter, size, pause_ms, _stamp_at(payload, _MAC_END + PAUSE.size))


def message(kind: int, flags: int, pause_ms: int, stamp: Stamp | None = None) -> bytes:
    """Return a probe of the sleeve or the TCP stream."""
    return MESSAGE.pack(kind, flags) + PAUSE.pack(pause_ms) + _pack_stamp(stamp)


def pause_of(body: bytes) -> int:
    """Return the time until the next probe that a message announces, in milliseconds; 0 if absent."""
    return int(PAUSE.unpack_from(body, MESSAGE.size)[0]) if len(body) >= MESSAGE.size + PAUSE.size else 0


def stamp_of(body: bytes) -> Stamp | None:
    """Return the stamp of a message; None if it has none."""
    return _stamp_at(body, MESSAGE.size + PAUSE.size)


def frame_to(address: bytes, payload: bytes) -> bytes:
    """Return the frame for the TAP that makes the kernel send a probe to an address by VXLAN.

    `address` has 4 bytes, or 16 for IPv6. An IPv6 address precedes the payload.
    """
    if len(address) == IPV6_SIZE:
        head = _ETHERNET.pack(b"\x02\x00", bytes(4), b"\x02\x01", bytes(4), frame.PROBE_TYPE_IPV6) + address
    else:
        head = _ETHERNET.pack(b"\x02\x00", address, b"\x02\x01", bytes(4), frame.PROBE_TYPE)
    return frame.NO_OFFLOAD + head + payload


def parse_frame(view: memoryview) -> tuple[bytes, memoryview] | None:
    """Return the sender's address (4 or 16 bytes) and the payload of a probe; None for any other frame."""
    start = frame.VNET_SIZE
    if len(view) < start + _ETHERNET.size + SMALL_SIZE:
        return None
    _, _, mark, source, kind = _ETHERNET.unpack_from(view, start)
    payload = view[start + _ETHERNET.size :]
    if kind not in (frame.PROBE_TYPE, frame.PROBE_TYPE_IPV6) or mark != b"\x02\x01":
        return None
    return (source, payload) if kind == frame.PROBE_TYPE else (bytes(payload[:IPV6_SIZE]), payload[IPV6_SIZE:])


def _pack_stamp(stamp: Stamp | None) -> bytes:
    return b"" if stamp is None else _STAMP.pack(stamp.number, stamp.echo, stamp.held_us << 8 | stamp.received)


def _stamp_at(data: bytes | memoryview, offset: int) -> Stamp | None:
    if len(data) < offset + _STAMP.size:
        return None
    number, echo, rest = _STAMP.unpack_from(data, offset)
    return Stamp(number, echo, rest >> 8, rest & 0xFF) if number else None


def _mac(key: bytes, head: bytes | memoryview, rest: bytes | memoryview) -> bytes:
    mac = blake2b(head, digest_size=_MAC_SIZE, key=key, person=b"weave fastprobe")
    mac.update(rest)
    return mac.digest()
