"""Python bindings for `ordinary_frames.c`, the fast path of the sleeve (the userspace transport between hosts).

Python's per-packet overhead would double the cost of MTU-sized packets, and dominate that of small ones. The sleeve
process therefore forwards the common, "ordinary" kinds of frame in C. `NativeForwarder.carry` runs the C loop, which
returns when it meets a packet or an event that only the Python code can handle.

The package includes binaries for x86-64 and ARM64. On other architectures, `load` returns None and Python forwards
everything.
"""

import ctypes
import mmap
import os
import struct
from collections.abc import Callable
from pathlib import Path

from datapath.sleeve.buffer import Buffer
from datapath.sleeve.decoder import Decoder, Drop
from datapath.sleeve.encoder import Encoder
from datapath.sleeve.frame import FRAME_SIZE_MAX
from datapath.sleeve.frame_receiver import EMPTY, NOT_TAKEN, RECEIVE_MAX, REFUSED
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.tunnels import Tunnels

NATIVE_DIRECTORY = Path(__file__).with_name("native")
LANES_MAX = 64
"""The maximum number of tunnels per direction that C can use at a time."""
JOINTS_MAX = 8
"""The maximum number of connections whose packets C coalesces at a time."""
CALLS_MAX = 8
"""A tunnel is no longer lent after this many calls without traffic, because setting up a lane takes time."""
_LANE = struct.Struct("9Q2IiHBB")
"""`struct lane`."""
_LANE_COUNTERS = struct.Struct("7Q")
"""Its first fields, which C changes."""
_STATE = struct.Struct("4I2I2i7QQ2I")
"""`struct state` up to the lanes."""
_READY, _LANES = struct.Struct("iIII"), struct.Struct("II")
_DROPS = struct.Struct("Q2I")
_DROPS_AT = _STATE.size - _DROPS.size
_OUT_AT = _STATE.size
_IN_AT = _OUT_AT + LANES_MAX * _LANE.size


class NativeForwarder:
    """Forwards ordinary frames in C, for the tunnels that have had such frames recently.

    A tunnel is lent to C for one call at a time: a pointer to the tunnel's key, and its datagram counter, are copied
    into a `struct lane` before the call, and the counter is copied back afterwards. No counter is reused, and Python
    may change keys, sockets and tunnels between calls.
    """

    def __init__(
        self,
        library: ctypes.CDLL,
        descriptors: tuple[int, int],
        encoder: Encoder,
        decoder: Decoder,
        tunnels: Tunnels,
        count: Callable[[str, int], None],
    ) -> None:
        """`descriptors` are those of the epoll instance and the TAP device. `count` adds to a drop counter."""
        self._carry = library.carry
        self._carry.argtypes, self._carry.restype = (ctypes.c_void_p, ctypes.c_uint64), None
        # The kernel allocates these pages only when they are touched.
        self._joined = ctypes.c_char.from_buffer(mmap.mmap(-1, JOINTS_MAX * FRAME_SIZE_MAX))
        self._state = Buffer(_IN_AT + LANES_MAX * _LANE.size)
        into, inbox = encoder.frame, decoder.inbox
        others = (decoder.out.address, ctypes.addressof(self._joined), encoder.out.address)
        parts = (into.address, len(into.view), inbox.address, RECEIVE_MAX, *others)
        _STATE.pack_into(self._state.data, 0, 0, 0, 0, 0, 0, 0, *descriptors, *parts, 0, 0, 0)
        self._at = self._state.address
        self._decoder = decoder
        self._tunnels = tunnels
        self._count = count
        self._numbers: dict[int, int] = {}
        self._words: dict[int, int] = {}

    def carry(self, until_ms: int, number: int | None, word: int | None) -> tuple[int, int, int, int]:
        """Forward ordinary frames until something needs Python, or until `until_ms`.

        `number` is the short ID of a neighbour to which Python has just sent an ordinary frame, and `word` identifies
        the key under which it has just received one (`datagram.KEY_MASK`). C handles such frames from now on.

        Return the file descriptor that is ready for Python, or -1; the number of bytes already read from it into the
        frame buffer or the inbox; the spacing of the datagrams; and their offset in the inbox.
        """
        if number is not None and len(self._numbers) < LANES_MAX:
            self._numbers[number] = CALLS_MAX
        if word is not None and len(self._words) < LANES_MAX:
            for other in tuple(self._words):
                # After rekeying, the old word is stale.
                if (other ^ word) >> 16 & 0xFFFF_FFFF == 0:
                    del self._words[other]
            self._words[word] = CALLS_MAX
        state = self._state.data
        senders: list[Neighbour] = []
        receivers: list[Neighbour] = []
        for number in tuple(self._numbers):
            sender = self._lend_sending(number, _OUT_AT + len(senders) * _LANE.size)
            if sender is not None:
                assert sender not in senders, "its counters would be used twice"
                senders.append(sender)
        for word in tuple(self._words):
            receiver = self._lend_receiving(word, _IN_AT + len(receivers) * _LANE.size)
            if receiver is not None:
                assert receiver not in receivers, "its counters would be accepted twice"
                receivers.append(receiver)
        _LANES.pack_into(state, _READY.size, len(senders), len(receivers))
        self._carry(self._at, until_ms)
        self._copy_counters_back(senders, receivers)
        fd, size, spacing, at = _READY.unpack_from(state)
        return fd, size, spacing, at

    def _lend_sending(self, number: int, at: int) -> Neighbour | None:
        """Write the lane for sending to a neighbour; return the neighbour, None if there is no ordinary tunnel."""
        neighbour = self._tunnels.by_number.get(number)
        sock = None if neighbour is None or neighbour.stream is not None else neighbour.endpoint.socket
        if neighbour is None or sock is None:
            del self._numbers[number]
            return None
        sending = neighbour.sending
        aead = sending.keys.aead
        key, seal, _, data_size, nonce_at = aead.native
        fields = (sending.word(0, total=0), sending.counter, sending.end, 0, 0, 0, 0, seal, key, number, sending.room)
        _LANE.pack_into(self._state.data, at, *fields, sock.fileno(), aead.tag_size, data_size, nonce_at)
        return neighbour

    def _lend_receiving(self, word: int, at: int) -> Neighbour | None:
        """Write the lane for datagrams under a key; return their sender, None if the key is out of date."""
        neighbour = self._tunnels.by_receiver.get(word >> 16 & 0xFFFF_FFFF)
        sock = None if neighbour is None else neighbour.endpoint.socket
        aead = None if neighbour is None else neighbour.receiving.keys.find(word >> 3 & 7, word >> 6 & 3)
        if neighbour is None or sock is None or aead is None:
            del self._words[word]
            return None
        receiving = neighbour.receiving
        key, _, open_, data_size, nonce_at = aead.native
        fields = (word, receiving.replay.top, 0, 0, 0, 0, 0, open_, key, receiving.number, 0)
        _LANE.pack_into(self._state.data, at, *fields, sock.fileno(), aead.tag_size, data_size, nonce_at)
        return neighbour

    def _copy_counters_back(self, senders: list[Neighbour], receivers: list[Neighbour]) -> None:
        """Copy the counters back."""
        state, at = self._state.data, _OUT_AT
        for number, neighbour in zip(tuple(self._numbers), senders, strict=True):
            _, neighbour.sending.counter, _, _, _, count, errors = _LANE_COUNTERS.unpack_from(state, at)
            neighbour.endpoint.errors += errors
            _record_lane_use(self._numbers, number, count)
            at += _LANE.size
        at = _IN_AT
        for neighbour in receivers:
            word, top, _, size, at_ms, count, errors = _LANE_COUNTERS.unpack_from(state, at)
            at += _LANE.size
            _record_lane_use(self._words, word, count)
            if count:
                neighbour.receiving.replay.accept_next(count)
                neighbour.receiving.bytes += size
                neighbour.newest = max(neighbour.newest, top)
                neighbour.record_traffic(at_ms)
                self._decoder.drops[Drop.MALFORMED] += errors
        drops = _DROPS.unpack_from(state, _DROPS_AT)
        if any(drops):
            self._count_drops(*drops)
            _DROPS.pack_into(state, _DROPS_AT, 0, 0, 0)

    def _count_drops(self, not_taken: int, refusals: int, empty: int) -> None:
        for reason, times in ((NOT_TAKEN, not_taken), (REFUSED, refusals), (EMPTY, empty)):
            if times:
                self._count(reason, times)


def load() -> ctypes.CDLL | None:
    """Load the C library; return None if there is none for this architecture."""
    try:
        return ctypes.CDLL(str(NATIVE_DIRECTORY / f"ordinary_frames-{os.uname().machine}"))
    except OSError:
        return None


def _record_lane_use(calls: dict[int, int], key: int, count: int) -> None:
    """Record whether a lane was used, and drop it after `CALLS_MAX` calls without traffic."""
    calls[key] = CALLS_MAX if count else calls[key] - 1
    if calls[key] == 0:
        del calls[key]
