"""Messages between the agent and the sleeve's worker, and between one worker and the next.

`encode` turns a message into one packet of a Unix socket, and `decode` checks the type of every field. A packet is 32
bytes of secret, or zeros if there is none, then MessagePack of `[type, field, …]`. The secret is not part of the
MessagePack, so that it can be overwritten in the packet afterwards.

`Place`, `SetTunnel` and `Way` keep their names and fields: if these change, a worker cannot take over from one of an
earlier version (`handover.FORMAT`).
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import get_args

import msgpack

from core.health.problems import Problem
from datapath.sleeve.keys import SECRET_SIZE

PACKET_MAX = 8_192
"""Largest packet in bytes; a tunnel needs some 200, counters less than 2,000."""


@dataclass(frozen=True, slots=True)
class SetTunnel:
    """Create or change a tunnel. It replaces one to the same peer with another session. The secret is in the packet."""

    peer: str
    """The fields up to `mtu`, and `stream_port`, are as in `core.kernel.objects.Tunnel`."""
    session: str
    outbound: bool
    number: int
    address: str
    port: int
    is_sealed: bool
    tries_fastdp: bool
    mtu: int
    incarnation: int
    """Selects the range of counters for sending; never the same twice in a session."""
    send_epoch: int
    """Epoch of the sending keys in an earlier worker."""
    receive_epoch: int
    """Epoch of the receiving keys in an earlier worker."""
    newest: int
    """One past the highest counter that an earlier worker has received; nothing below it is accepted again."""
    stream_port: int = 0


@dataclass(frozen=True, slots=True)
class TakeStream:
    """Take over the connection of a host that asks for a TCP stream. Its descriptor comes with the message."""

    tag: str
    """Identifies tunnel and direction: `keys.tag` in hex."""


@dataclass(frozen=True, slots=True)
class Spare:
    """The worker asks for an unbound UDP socket. The agent sends the message back, with the descriptor."""

    is_ipv6: bool


@dataclass(frozen=True, slots=True)
class RemoveTunnel:
    """Remove all tunnels to a peer."""

    peer: str


@dataclass(frozen=True, slots=True)
class Path:
    """The state of a transport to a neighbour; sent whenever it changes."""

    session: str
    transport: str
    """As in `core.events.PathUp`."""
    is_up: bool
    """Whether frames get through in both directions."""
    mtu: int
    """As in `PathUp`; 0 when down."""
    address: str
    """As in `PathUp`. When down, it holds `PathDown.code` instead: an agent of 0.6.0 rejects an additional field."""
    why: str
    """As in `PathDown`; empty when up."""

    @classmethod
    def down(cls, session: str, transport: str, code: Problem, why: str) -> Path:
        """Return the report that a transport is down."""
        return cls(session, transport, False, 0, code.value, why)

    @property
    def code(self) -> Problem:
        """Why the transport is down. A worker of another release may send no code, or an unknown one."""
        return next((code for code in Problem if code == self.address), Problem.UNKNOWN)


@dataclass(frozen=True, slots=True)
class Epochs:
    """The key epochs of a tunnel, for a later worker. Sent before the first datagram of a new epoch is encrypted."""

    session: str
    send: int
    """Epoch of the keys that we send with."""
    receive: int
    """Epoch of the keys that the neighbour sends with."""
    newest: int
    """One past the highest counter received, as of some time ago."""


@dataclass(frozen=True, slots=True)
class Counters:
    """How much the worker has dropped and refused since it started, by reason."""

    values: dict[str, int]


@dataclass(frozen=True, slots=True)
class Failed:
    """The worker could not start, and ends."""

    why: str
    """What failed, with the kernel's error."""


BEAT_MS = 1_000
"""Time between two heartbeats…"""
REST_MS = 5_000
"""…and while there is no tunnel, so that no frame could be lost."""


@dataclass(frozen=True, slots=True)
class Beat:
    """Heartbeat: the worker sends it by itself, and sends back those of an agent of an earlier release."""


@dataclass(frozen=True, slots=True)
class Succeed:
    """A new worker asks the previous one to hand everything over."""

    format: str
    """Identifies the messages that it understands: `handover.FORMAT`."""


@dataclass(frozen=True, slots=True)
class Place:
    """The device and the UDP port that a worker serves. In a handover, the descriptors of its TAP, its listener and its
    unconnected UDP sockets come with the message."""

    tap: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class Way:
    """The path to a neighbour; follows its `SetTunnel` in a handover. The descriptors of its UDP socket and of its TCP
    stream come with the message."""

    host: str
    """The address from which it was heard last."""
    port: int
    is_up: bool
    """Whether datagrams get through in both directions."""
    has_aes: bool
    """Whether AES is fast on the neighbour's machine."""
    capacity: int
    """Bytes of UDP payload that get through."""
    seen: str
    """The counters received: `Replay.seen`."""
    has_socket: bool
    has_stream: bool
    received: int
    """How many bytes of the stream's next record have been received. They follow in packets of their own."""
    queued: int
    """How many bytes wait to be sent on the stream. They follow in packets of their own."""


@dataclass(frozen=True, slots=True)
class Done:
    """The handover is complete."""


_Handover = Succeed | Place | Way | Done
Message = SetTunnel | TakeStream | Spare | RemoveTunnel | Path | Epochs | Counters | Failed | Beat | _Handover
_TYPES: dict[str, type[Message]] = {kind.__name__: kind for kind in get_args(Message)}


class ControlError(Exception):
    """A packet is not a valid message; the text says why."""


def encode(message: Message, secret: bytes = bytes(SECRET_SIZE)) -> bytearray:
    """Return a packet."""
    assert len(secret) == SECRET_SIZE, "a secret of another size"
    values = [getattr(message, field.name) for field in fields(message)]
    packet = bytearray(secret)
    packet += msgpack.packb([type(message).__name__, *values])
    assert len(packet) <= PACKET_MAX, "a message without limit"
    return packet


def decode(packet: memoryview) -> Message:
    """Return the message of a packet. The caller must read its secret and overwrite it. Raises: ControlError."""
    try:
        plain = msgpack.unpackb(packet[SECRET_SIZE:])
    except (ValueError, msgpack.exceptions.UnpackException) as error:
        raise ControlError(f"no MessagePack: {error}") from error
    if not isinstance(plain, list) or not plain or not isinstance(plain[0], str) or plain[0] not in _TYPES:
        raise ControlError("of no type known here")
    kind, values = _TYPES[plain[0]], plain[1:]
    wanted = fields(kind)
    if len(values) != len(wanted):
        raise ControlError(f"{plain[0]} with {len(values)} fields, not {len(wanted)}")
    for field, value in zip(wanted, values, strict=True):
        if not _is_a(str(field.type), value):
            raise ControlError(f"{plain[0]}.{field.name} is no {field.type}")
    return kind(*values)


def _is_a(kind: str, value: object) -> bool:
    if kind == "dict[str, int]":
        return isinstance(value, dict) and all(
            isinstance(name, str) and type(number) is int for name, number in value.items()
        )
    return type(value).__name__ == kind
