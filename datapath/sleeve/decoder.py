"""The receive path of the sleeve, the userspace transport: authenticates and decrypts datagrams into Ethernet frames.

The caller receives a batch of datagrams into `Decoder.inbox` and calls `Decoder.open`. The decoder reassembles frames
that were split across datagrams, and passes each frame to a callback that writes it to the TAP device. Control
messages, such as liveness probes, go to a second callback. Datagrams that are forged, replayed or malformed are dropped
and counted by reason. `datagram.py` describes the wire format.
"""

from collections.abc import Callable
from enum import Enum
from hmac import compare_digest

from datapath.sleeve import datagram, frame
from datapath.sleeve.aead import HEADER_SIZE, TAG_SIZES, TOKEN_SIZE, Aead, Arguments
from datapath.sleeve.buffer import Buffer
from datapath.sleeve.datagram import CONTROL, FRAG, KEY_MASK, KIND_MASK, PACK, SEG, Run
from datapath.sleeve.keys import ReceiveKeys
from datapath.sleeve.reassembly import Reassembly
from datapath.sleeve.replay import Replay

IN_SIZE = 3 << 16
"""The number of bytes of datagrams that can be decoded at a time."""
SLICE_MIN = 64
"""Runs with slices of fewer bytes are decoded one datagram at a time. A correct sender never produces them, and caching
their arguments would waste memory."""


class Drop(Enum):
    """Why datagrams, or frames in them, were dropped. The values appear in metric labels, so they must not change."""

    SHORT = "too short for a datagram"
    STRANGER = "for no tunnel of ours"
    KEY = "of a cipher or an epoch that cannot be"
    IMPOSSIBLE = "with a header that cannot be"
    FORGED = "not authentic"
    REPLAYED = "seen before, or too old"
    MALFORMED = "authentic, but not of our format"


class ReceiveState:
    """The receive state of one tunnel: its keys and its replay window."""

    def __init__(self, keys: ReceiveKeys, receiver: int, number: int, newest: int = 0) -> None:
        self.keys = keys
        self.receiver = receiver
        """The 32-bit tunnel ID in datagram headers."""
        self.number = number
        """The neighbour's short ID."""
        self.replay = Replay(newest)
        self.bytes = 0
        """Bytes of all authentic datagrams so far."""


class Decoder:
    """Decodes batches of equally sized datagrams, as delivered by UDP GRO, for all tunnels.

    A super-frame (a GSO frame) arrives as a run of consecutive datagrams, and is reassembled without copying the
    payload. The datagrams are decrypted from last to first: each writes its copy of the frame's headers (the template)
    in front of its slice of the payload, and the next decryption overwrites that copy with the end of the preceding
    slice. Without encryption, the slices stay in place and are passed to the kernel as an iovec. If only part of a run
    arrives, that part is delivered with corrected headers (`frame.fix_run`).
    """

    def __init__(
        self,
        deliver: Callable[[list[memoryview]], None],
        on_message: Callable[[ReceiveState, bytes], None],
        clock: Callable[[], int],
    ) -> None:
        """Frames go to `deliver`, whose buffers are reused after it returns, and control messages go to `on_message`.
        `clock` returns monotonic milliseconds."""
        self.tunnels: dict[int, ReceiveState] = {}
        """All tunnels, by `ReceiveState.receiver`."""
        self.drops = dict.fromkeys(Drop, 0)
        """Number of datagrams dropped, by reason."""
        self.pieces = Reassembly()
        self.inbox = Buffer(IN_SIZE)
        """The datagrams as they were received."""
        self.ordinary_key: int | None = None
        """The key and tunnel bits (`datagram.KEY_MASK`) of the last datagram that carried ordinary frames."""
        self.out = Buffer(IN_SIZE)
        """The decrypted frames. The buffer is reused once they have been delivered."""
        self._opened = self.out.pointer(0)
        self._deliver = deliver
        self._handle_message = on_message
        self._clock = clock

    def open(self, at: int, total: int, spacing: int) -> ReceiveState | None:
        """Decode the datagrams in the inbox from `at` on: `total` bytes, one datagram every `spacing` bytes, the last
        one perhaps shorter. Return the tunnel of the last authentic one; None if there is none."""
        count = -(-total // spacing)
        if spacing < datagram.SIZE_MIN:
            self.drops[Drop.SHORT] += count
            return None
        if total - (count - 1) * spacing < datagram.SIZE_MIN:
            # Only the last can be shorter than the others.
            self.drops[Drop.SHORT] += 1
            total = (count - 1) * spacing
            count -= 1
        if count == 0:
            return None
        words, counters = self.inbox.headers(spacing, count, at)
        if words[0] & KIND_MASK in (PACK, CONTROL) and (count == 1 or words.count(words[0]) == count):
            return self._open_bundles(words[0], counters, at, total, spacing)
        authenticated = None
        for run in datagram.runs(words, counters):
            size = min(total, run.length * spacing)
            authenticated = self._open_run(run, at, size, spacing) or authenticated
            at += run.length * spacing
            total -= size
        return authenticated

    def _open_run(self, run: Run, at: int, size: int, spacing: int) -> ReceiveState | None:
        tunnel = self.tunnels.get(run.receiver)
        if tunnel is None:
            self.drops[Drop.STRANGER] += run.length
            return None
        aead = tunnel.keys.find(run.cipher, run.epoch)
        if aead is None:
            self.drops[Drop.KEY] += run.length
            return None
        overhead = HEADER_SIZE + TAG_SIZES[run.cipher]
        last = size - (run.length - 1) * spacing
        if last < overhead + run.template or run.length + run.position > run.total:
            self.drops[Drop.IMPOSSIBLE] += run.length
            return None
        all_fresh = (1 << run.length) - 1
        fresh = tunnel.replay.fresh(run.counter, run.length)
        slice_size = spacing - overhead - run.template
        if run.kind in (SEG, FRAG) and (run.length == 1 or (fresh == all_fresh and slice_size >= SLICE_MIN)):
            if fresh == 0:
                self.drops[Drop.REPLAYED] += 1
                return None
            if self._open_whole(tunnel, aead, run, at, spacing, last):
                if run.kind == SEG:
                    self.ordinary_key = run.word & KEY_MASK
                return tunnel
        elif run.length == 1:
            if run.kind in (PACK, CONTROL):
                return self._open_bundles(run.word, [run.counter], at, size, size)
            self.drops[Drop.IMPOSSIBLE] += 1
            return None
        return self._open_individually(run, at, size, spacing)

    def _open_individually(self, run: Run, at: int, size: int, spacing: int) -> ReceiveState | None:
        """Decode a run one datagram at a time, because some are replayed or forged, or their kind has no runs."""
        if run.length == 1:
            self.drops[Drop.FORGED] += 1
            return None
        authenticated = None
        for index in range(run.length):
            single = Run(run.word + index * datagram.STEP, run.counter + index, 1)
            length = min(spacing, size - index * spacing)
            authenticated = self._open_run(single, at + index * spacing, length, length) or authenticated
        return authenticated

    def _open_whole(self, tunnel: ReceiveState, aead: Aead, run: Run, at: int, spacing: int, last: int) -> bool:
        """Decode a run that contains no replayed datagram; return whether all are authentic."""
        overhead = HEADER_SIZE + aead.tag_size
        slice_size = spacing - overhead - run.template if run.length > 1 else 0
        if aead.token and run.kind == SEG and run.total == run.length > 1 and (spacing | at) % 8 == 0:
            return self._gather_whole(tunnel, aead, run, at, spacing, last)
        open_, end = aead.open, run.length - 1
        if open_(*self._open_arguments(aead, at + end * spacing, last, end * slice_size)) != 0:
            return False
        # The last datagram was authentic, so an attacker without the key cannot fill this cache.
        steps = aead.prepared_run(at, spacing, slice_size)
        for index in range(len(steps), end):
            steps.append(self._open_arguments(aead, at + index * spacing, spacing, index * slice_size))
        for index in range(end - 1, -1, -1):
            if open_(*steps[index]) != 0:
                return False
        self._accept(tunnel, run.counter, run.length, run.epoch, (run.length - 1) * spacing + last)
        body = end * slice_size + last - overhead
        (self._deliver_segments if run.kind == SEG else self._deliver_fragments)(tunnel, run, body, slice_size)
        return True

    def _open_arguments(self, aead: Aead, at: int, size: int, out_offset: int) -> Arguments:
        header = self.inbox.pointer(at)
        return aead.prepare_open(header, header + HEADER_SIZE, size - HEADER_SIZE, self.out.pointer(out_offset))

    def _gather_whole(self, tunnel: ReceiveState, aead: Aead, run: Run, at: int, spacing: int, last: int) -> bool:
        """Do the same as `_open_whole` for an unencrypted super-frame."""
        inbox, end, template = self.inbox, run.length - 1, run.template
        token_at, end_at = at + spacing - TOKEN_SIZE, at + end * spacing
        tokens = inbox.words[token_at // 8 : end_at // 8 : spacing // 8].tobytes()
        tokens += inbox.view[end_at + last - TOKEN_SIZE : end_at + last]
        if not compare_digest(tokens, aead.token * run.length):
            return False
        self._accept(tunnel, run.counter, run.length, run.epoch, end * spacing + last)
        slice_size = spacing - HEADER_SIZE - template - TOKEN_SIZE
        head = inbox.view[at + HEADER_SIZE : token_at]
        rest = inbox.view[end_at + HEADER_SIZE + template : end_at + last - TOKEN_SIZE]
        if not self._is_valid_segment(head, run, template + end * slice_size + len(rest), slice_size):
            self.drops[Drop.MALFORMED] += run.length
            return True
        frame.restore(head, template)
        frame.set_via(head, tunnel.number)
        first, shift = divmod(at + HEADER_SIZE + template, spacing)
        slices = inbox.slices(spacing, slice_size, shift)
        self._deliver([head, *slices[first + 1 : first + end], rest])
        return True

    @staticmethod
    def _accept(tunnel: ReceiveState, counter: int, count: int, epoch: int, size: int) -> None:
        tunnel.replay.accept(counter, count, (1 << count) - 1)
        tunnel.keys.heard(epoch)
        tunnel.bytes += size

    def _deliver_segments(self, tunnel: ReceiveState, run: Run, size: int, slice_size: int) -> None:
        view = self.out.view[:size]
        template = run.template
        if not self._is_valid_segment(view, run, size, slice_size):
            self.drops[Drop.MALFORMED] += run.length
            return
        if run.length == run.total:
            frame.restore(view, template)
        else:
            has_end = run.position + run.length == run.total
            frame.fix_run(view, template, run.position * frame.slice_size(view), has_end=has_end)
        frame.set_via(view, tunnel.number)
        self._deliver([view])

    @staticmethod
    def _is_valid_segment(view: memoryview, run: Run, size: int, slice_size: int) -> bool:
        """Return whether these `size` bytes are a part of a super-frame that a correct sender could have produced."""
        template = run.template
        if template < frame.L3_AT + 28 or frame.tags(view) is None:
            return False
        segment_size = frame.slice_size(view)
        is_consistent = segment_size > 0 and (
            segment_size == slice_size if run.length > 1 else size - template <= segment_size
        )
        if not is_consistent or (
            run.position + run.length < run.total and size - template != segment_size * run.length
        ):
            return False
        # The headers will be rewritten here or by the kernel, which is possible only for supported ones.
        return frame.template_size(view) == template

    def _deliver_fragments(self, tunnel: ReceiveState, run: Run, size: int, slice_size: int) -> None:
        if run.length == run.total:
            self._deliver_frame(tunnel, self.out.view[:size])
            return
        key = (run.receiver, run.counter - run.position)
        fragment_size = slice_size or size
        for index in range(run.length):
            fragment = bytes(self.out.view[index * fragment_size : min(size, (index + 1) * fragment_size)])
            reassembled = self.pieces.add(key, run.position + index, run.total, fragment, self._clock())
            if reassembled is not None:
                self._deliver_frame(tunnel, memoryview(bytearray(reassembled)))

    def _deliver_frame(self, tunnel: ReceiveState, view: memoryview) -> None:
        if len(view) > frame.FRAME_SIZE_MAX or not frame.replace_via(view, tunnel.number):
            self.drops[Drop.MALFORMED] += 1
            return
        self._deliver([view])

    def _open_bundles(self, word: int, counters: list[int], at: int, total: int, spacing: int) -> ReceiveState | None:
        """Decode PACK or CONTROL datagrams whose headers all begin with `word`."""
        tunnel = self.tunnels.get(word >> 16 & 0xFFFF_FFFF)
        if tunnel is None:
            self.drops[Drop.STRANGER] += len(counters)
            return None
        aead = tunnel.keys.find(word >> 3 & 7, word >> 6 & 3)
        if aead is None:
            self.drops[Drop.KEY] += len(counters)
            return None
        authenticated, overhead, template = None, HEADER_SIZE + aead.tag_size, word >> 8 & 0xFF
        replay, pointer, opened = tunnel.replay, self.inbox.pointer, self._opened
        is_valid_position = word >> 48 & 0xFF < word >> 56
        for counter in counters:
            size, header = min(spacing, total), pointer(at)
            if not is_valid_position or size < overhead + template:
                self.drops[Drop.IMPOSSIBLE] += 1
            elif counter < replay.top and replay.fresh(counter, 1) == 0:
                self.drops[Drop.REPLAYED] += 1
            elif aead.open(*aead.prepare_open(header, header + HEADER_SIZE, size - HEADER_SIZE, opened)):
                self.drops[Drop.FORGED] += 1
            else:
                authenticated = tunnel
                self._accept(tunnel, counter, 1, word >> 6 & 3, size)
                if word & KIND_MASK == CONTROL:
                    self._handle_message(tunnel, bytes(self.out.view[: size - overhead]))
                else:
                    self.ordinary_key = word & KEY_MASK
                    self._deliver_bundle(tunnel, size - overhead)
            at += spacing
            total -= spacing
        return authenticated

    def _deliver_bundle(self, tunnel: ReceiveState, body: int) -> None:
        data, view, offset = self.out.data, self.out.view, 0
        while offset + 2 <= body:
            length = data[offset] | data[offset + 1] << 8
            offset += 2
            if length == 0:
                break
            if offset + length > body:
                self.drops[Drop.MALFORMED] += 1
                break
            part = view[offset : offset + length]
            if frame.replace_via(part, tunnel.number):
                self._deliver([part])
            else:
                self.drops[Drop.MALFORMED] += 1
            offset += length
