"""The transmit path of the sleeve, the userspace transport: packs Ethernet frames into datagrams and encrypts them.

The caller (`frame_sender.py`) reads a frame from the TAP device into `Encoder.frame`, and picks a method by its size:

- `bundle` and `close` combine small frames for the same host into one datagram.
- `seal_super_frame` splits a GSO frame (a super-frame) into segments that can each be delivered alone.
- `seal_fragments` fragments any other frame that does not fit into one datagram.

The result is a batch of equally sized datagrams, of which the last may be shorter, so that the caller can send them
with UDP GSO (`UDP_SEGMENT`). `datagram.py` describes the wire format.
"""

import struct
from array import array
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from datapath.sleeve import frame
from datapath.sleeve.aead import HEADER_SIZE, TAG_SIZES, TOKEN_SIZE, Aead, Arguments, Pointer
from datapath.sleeve.buffer import Buffer
from datapath.sleeve.datagram import CONTROL, FRAG, PACK, RUN_MAX, SEG, STEP
from datapath.sleeve.keys import SendKeys

CAPACITY_MIN = 544
"""The UDP payload that every path can carry: IPv4's 576 bytes minus the headers, rounded down to a multiple of 8."""
CAPACITY_MAX = 65_504
"""The largest UDP payload over IPv4, rounded down to a multiple of 8."""
SEGMENTS_MAX = 64
"""The maximum number of datagrams per UDP GSO send on kernels before 6.9."""
SEND_MAX = 65_507
"""The maximum number of bytes per send."""
OUT_SIZE = 1 << 18
"""Size of the output buffer in bytes. All datagrams of the largest frame fit, even with the smallest capacity and the
largest template."""
BUNDLES_MAX = 40
"""The maximum number of bundles (PACK datagrams) in one batch."""
JOINT_SIZE = TOKEN_SIZE + HEADER_SIZE
"""The gap between the bodies of two plaintext datagrams: the token of one and the header of the next."""
JOINT_WORDS = JOINT_SIZE // 8
GATHERS_MAX = 32
"""The number of combinations of template size and slice size for which views are cached."""
SMALL_MAX = CAPACITY_MIN - HEADER_SIZE - max(TAG_SIZES.values()) - 2
"""Size in bytes of the largest frame that fits into one datagram on every path."""
LENGTH = struct.Struct("<H")
COUNTER_SPACE = 1 << 44
"""The number of counter values per incarnation of a tunnel. One CPU would need years to exhaust them."""
INCARNATION_MAX = 1 << 20
"""The maximum number of tunnel incarnations during the life of an agent."""


class SendState:
    """The transmit state of one tunnel: its keys, counter and datagram size."""

    def __init__(self, keys: SendKeys, receiver: int, incarnation: int) -> None:
        assert 0 <= incarnation < INCARNATION_MAX, "counters would be reused"
        self.keys = keys
        self.receiver = receiver
        """The 32-bit tunnel ID by which the neighbour looks up the tunnel."""
        self.counter = incarnation * COUNTER_SPACE
        """The counter of the next datagram."""
        self.end = self.counter + COUNTER_SPACE
        """The first counter that must not be used."""
        self.capacity = CAPACITY_MIN
        """The largest UDP payload that fits the path MTU, rounded down to a multiple of 8."""

    @property
    def room(self) -> int:
        """The largest body of a datagram, in bytes."""
        return self.capacity - HEADER_SIZE - self.keys.aead.tag_size

    def take(self, count: int) -> int:
        """Reserve `count` new counters; return the first."""
        first = self.counter
        self.counter += count
        assert self.counter <= self.end, "the counters of this incarnation are exhausted"
        return first

    def word(self, kind: int, template: int = 0, total: int = 1) -> int:
        """Return the first 8 bytes of a datagram's header as a number (`datagram`)."""
        return kind | self.keys.name | template << 8 | self.receiver << 16 | total << 56


class _Gather(NamedTuple):
    """The iovec of a plaintext super-frame."""

    datagrams: int
    """The number of datagrams."""
    spacing: int
    """Size in bytes of all datagrams but the last."""
    views: list[memoryview]
    """For each datagram, the preceding token and header, the template and the slice."""
    rest: memoryview
    """The last slice, which may be shorter."""


class Encoder:
    """Encrypts one batch of datagrams at a time. Each batch must be sent before the next is started.

    The payload of a super-frame is never copied. Its slices are encrypted from first to last, and before each one the
    headers (the template) are written over the end of the previous slice, which is already encrypted. Without
    encryption, the super-frame stays in place, and each datagram's header, template, slice and token are passed as an
    iovec.
    """

    def __init__(self) -> None:
        self.out = Buffer(OUT_SIZE)
        """The encrypted datagrams. The buffer is reused once they have been sent."""
        self._joints = Buffer((RUN_MAX + 1) * JOINT_SIZE)
        self._gather: _Gather | None = None
        self._gathers: dict[tuple[int, int], list[memoryview]] = {}
        self.frame = Buffer(frame.FRAME_SIZE_MAX + 8 - frame.FRAME_SIZE_MAX % 8, before=8)
        """The frame that was read from the TAP. Encryption overwrites it."""
        self._body = Buffer(1 << 16)
        # Creating a pointer takes as long as encrypting a small frame.
        self._first = self.out.pointer(0), self.out.pointer(HEADER_SIZE)
        self._entry = self.frame.pointer(-LENGTH.size)
        self._used = 0
        self._bundles = 0
        self._open: SendState | None = None

    def parts(self, start: int, stop: int) -> list[memoryview]:
        """Return the iovec for a part of the batch, from the start of one datagram to the end of another."""
        gather = self._gather
        if gather is None:
            return [self.out.view[start:stop]]
        first, last = start // gather.spacing, -(-stop // gather.spacing)
        parts = gather.views[3 * first : 3 * last]
        joint = first * JOINT_SIZE
        parts[0] = self._joints.view[joint + TOKEN_SIZE : joint + JOINT_SIZE]
        if last == gather.datagrams:
            parts[-1] = gather.rest
        joint = last * JOINT_SIZE
        parts.append(self._joints.view[joint : joint + TOKEN_SIZE])
        return parts

    def seal_super_frame(self, sending: SendState, size: int) -> tuple[int, int] | None:
        """Encrypt the super-frame in `frame`; return the total size and the spacing of its datagrams, in bytes.

        Return None if it cannot be segmented.
        """
        view = self.frame.view[:size]
        template = frame.template_size(view)
        # The spacing is a multiple of 8, because headers are accessed as 64-bit words.
        slice_size = sending.room - template
        if template and frame.gso(view) == frame.GSO_UDP:
            # A container's UDP datagram must not be split between slices.
            slice_size -= slice_size % frame.gso_size(view)
        if template == 0 or slice_size <= 0 or size - template > slice_size * RUN_MAX:
            return None
        frame.set_slice(view, slice_size)
        if sending.keys.aead.token:
            return self._prepare_gather(sending, size, template, slice_size)
        return self._seal_run(sending, SEG, size, template, slice_size)

    def seal_fragments(self, sending: SendState, size: int) -> tuple[int, int]:
        """Fragment and encrypt the frame in `frame`; return the total size and the spacing of the datagrams, in
        bytes."""
        return self._seal_run(sending, FRAG, size, 0, sending.room & ~7)

    def seal_frame(self, sending: SendState, size: int) -> memoryview:
        """Encrypt the frame in `frame`, of at most `SMALL_MAX` bytes; return the datagram."""
        assert self._open is None, "a bundle is open"
        aead, words = sending.keys.aead, self.out.words
        self._gather = None
        LENGTH.pack_into(self.frame.data, 8 - LENGTH.size, size)
        words[0] = sending.word(PACK)
        words[1] = sending.take(1)
        aead.seal(*aead.prepare_seal(*self._first, self._entry, LENGTH.size + size))
        return self.out.view[: HEADER_SIZE + LENGTH.size + size + aead.tag_size]

    def seal_control(self, sending: SendState, body: bytes, size: int = 0) -> int:
        """Encrypt a message, padded to a datagram of `size` bytes if it is smaller; return the datagram's size."""
        assert self._open is None, "a bundle is open"
        length = max(len(body), size - HEADER_SIZE - sending.keys.aead.tag_size)
        self._body.view[:length] = body + bytes(length - len(body))
        return self._seal_one(sending, CONTROL, 0, length)

    def fits(self, sending: SendState, size: int) -> bool:
        """Return whether a frame of `size` bytes fits into one datagram."""
        return size + LENGTH.size <= sending.room

    def bundle(self, sending: SendState, size: int) -> bool:
        """Add the frame in `frame`, which must fit into one datagram, to the open bundle.

        Return False if there is no room, or if the bundle is for another neighbour: call `close`, then this again.
        """
        if self._open is not sending and self._open is not None:
            return False
        room = sending.room
        if self._used + LENGTH.size + size > room:
            limit = min(BUNDLES_MAX, SEND_MAX // sending.capacity)
            if self._bundles + 1 >= limit:
                return False
            self._pad(room)
            self._seal_one(sending, PACK, self._bundles * sending.capacity, room)
            self._bundles += 1
            self._used = 0
        self._open = sending
        at = self._used
        LENGTH.pack_into(self._body.data, at, size)
        self._body.view[at + 2 : at + 2 + size] = self.frame.view[:size]
        self._used = at + 2 + size
        return True

    def close(self) -> tuple[SendState, int, int] | None:
        """Encrypt the open bundle; return its tunnel, and the total size and the spacing of the datagrams, in bytes.

        None when there is no open bundle.
        """
        sending = self._open
        if sending is None:
            return None
        at = self._bundles * sending.capacity
        total = at + self._seal_one(sending, PACK, at, self._used)
        self._used, self._bundles, self._open = 0, 0, None
        return sending, total, sending.capacity

    def _pad(self, room: int) -> None:
        self._body.view[self._used : room] = bytes(room - self._used)

    def _seal_one(self, sending: SendState, kind: int, at: int, size: int) -> int:
        aead, out = sending.keys.aead, self.out
        self._gather = None
        out.words[at // 8] = sending.word(kind)
        out.words[at // 8 + 1] = sending.take(1)
        aead.seal(*self._seal_arguments(aead, at, self._body.pointer(0), size))
        return HEADER_SIZE + size + aead.tag_size

    def _seal_run(self, sending: SendState, kind: int, size: int, template: int, slice_size: int) -> tuple[int, int]:
        aead = sending.keys.aead
        self._gather = None
        count = max(1, -(-(size - template) // slice_size))
        assert count <= RUN_MAX, "too many datagrams for one run"
        body = template + slice_size
        spacing = HEADER_SIZE + body + aead.tag_size
        self._write_headers(sending, sending.word(kind, template, count), count, spacing)
        last = count - 1
        steps = aead.prepared_run(template, slice_size, spacing)
        for index in range(len(steps), last):
            start = index * slice_size
            arguments = self._seal_arguments(aead, index * spacing, self.frame.pointer(start), body)
            steps.append((self.frame.view[start : start + template], arguments))
        template_bytes, seal = bytes(self.frame.view[:template]), aead.seal
        for template_view, arguments in islice(steps, last):
            template_view[:] = template_bytes
            seal(*arguments)
        start, rest = last * slice_size, size - last * slice_size
        self.frame.view[start : start + template] = template_bytes
        seal(*self._seal_arguments(aead, last * spacing, self.frame.pointer(start), rest))
        return last * spacing + HEADER_SIZE + rest + aead.tag_size, spacing

    def _seal_arguments(self, aead: Aead, at: int, body: Pointer, size: int) -> Arguments:
        header = self.out.pointer(at)
        return aead.prepare_seal(header, header + HEADER_SIZE, body, size)

    def _prepare_gather(self, sending: SendState, size: int, template: int, slice_size: int) -> tuple[int, int]:
        token = sending.keys.aead.token
        count = -(-(size - template) // slice_size)
        spacing = HEADER_SIZE + template + slice_size + TOKEN_SIZE
        word, first = sending.word(SEG, template, count), sending.take(count)
        words, stop = self._joints.words, JOINT_WORDS * count
        # Between two datagrams there are the token of the first and the header of the second.
        words[0 : stop + 1 : JOINT_WORDS] = memoryview(array("Q", token * (count + 1)))
        words[1:stop:JOINT_WORDS] = memoryview(array("Q", range(word, word + count * STEP, STEP)))
        words[2:stop:JOINT_WORDS] = memoryview(array("Q", range(first, first + count)))
        rest = self.frame.view[template + (count - 1) * slice_size : size]
        self._gather = _Gather(count, spacing, self._views(template, slice_size), rest)
        return (count - 1) * spacing + HEADER_SIZE + template + len(rest) + TOKEN_SIZE, spacing

    def _views(self, template: int, slice_size: int) -> list[memoryview]:
        """Return the iovec entries for as many datagrams as a super-frame can have, three for each."""
        views = self._gathers.get((template, slice_size))
        if views is None:
            if len(self._gathers) >= GATHERS_MAX:
                self._gathers.clear()
            head = self.frame.view[:template]
            joints = self._joints.slices(JOINT_SIZE, JOINT_SIZE)
            slices = self.frame.slices(slice_size, slice_size, template)
            # The last slice may be shorter, so `parts` substitutes the actual one.
            views = [
                view for joint, payload in zip(joints, [*slices, head], strict=False) for view in (joint, head, payload)
            ]
            self._gathers[template, slice_size] = views
        return views

    def _write_headers(self, sending: SendState, word: int, count: int, spacing: int) -> None:
        first = sending.take(count)
        words = array("Q", range(word, word + count * STEP, STEP))
        counters = array("Q", range(first, first + count))
        if spacing % 8 == 0:
            step = spacing // 8
            stop = (count - 1) * step + 1
            self.out.words[0:stop:step] = memoryview(words)
            self.out.words[1 : stop + 1 : step] = memoryview(counters)
            return
        for index in range(count):
            struct.pack_into("<QQ", self.out.data, index * spacing, words[index], counters[index])


def calls(total: int, spacing: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end offsets of each group of datagrams that fits into one UDP GSO send."""
    step = spacing * max(1, min(SEGMENTS_MAX, SEND_MAX // spacing))
    for start in range(0, total, step):
        yield start, min(total, start + step)
