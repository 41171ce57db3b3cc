"""A packet buffer at a fixed memory address, which Python, C code and system calls can all access without copying.

The sleeve, the userspace transport, keeps its frames and datagrams in such buffers. A buffer often holds a batch of
equally sized datagrams. The `memoryview` of each position in a batch is cached, because creating a view takes as long
as encrypting a small datagram.
"""

import sys

from nacl._sodium import ffi

from datapath.sleeve.aead import HEADER_SIZE, Pointer

SPACINGS_MAX = 32
"""Limit on the spacings for which views are cached; a tunnel uses a few."""


class Buffer:
    """Memory of a fixed size at a fixed address."""

    def __init__(self, size: int, before: int = 0) -> None:
        """`before` is the headroom in front of offset 0, which is accessible only through `data` and `pointer`."""
        assert size % 8 == before % 8 == 0, "the buffer is also accessed as 64-bit words"
        assert sys.byteorder == "little", "headers are read as native words"
        self.data = bytearray(before + size)
        """The memory; never resized."""
        self.view = memoryview(self.data)[before:]
        """The buffer as bytes."""
        self.words = self.view.cast("Q")
        """The buffer as 64-bit words."""
        self._base = ffi.from_buffer("unsigned char[]", self.data) + before
        self._before, self._size = before, size
        self._slices: dict[tuple[int, int, int], list[memoryview]] = {}

    @property
    def address(self) -> int:
        """The address of offset 0."""
        return int(ffi.cast("uintptr_t", self._base))

    def pointer(self, at: int) -> Pointer:
        """Return a C pointer to an offset."""
        assert -self._before <= at <= self._size, "outside the buffer"
        return self._base + at

    def slices(self, spacing: int, size: int, shift: int = 0) -> list[memoryview]:
        """Return views of `size` bytes at the offsets `shift`, `shift` + `spacing` and so on, as many as fit."""
        views = self._slices.get((spacing, size, shift))
        if views is None:
            if len(self._slices) >= SPACINGS_MAX:
                self._slices.clear()
            views = [self.view[at : at + size] for at in range(shift, self._size - size + 1, spacing)]
            self._slices[spacing, size, shift] = views
        return views

    def headers(self, spacing: int, count: int, at: int = 0) -> tuple[list[int], list[int]]:
        """Return the headers of `count` datagrams as two lists: their first and their second 64-bit words.

        The first datagram is at offset `at`, and the others follow every `spacing` bytes.
        """
        if count == 1 and at % 8 == 0:
            return [self.words[at // 8]], [self.words[at // 8 + 1]]
        if spacing % 8 or at % 8:
            headers = [
                int.from_bytes(self.data[offset : offset + HEADER_SIZE], "little")
                for offset in range(at, at + count * spacing, spacing)
            ]
            return [word & 0xFFFF_FFFF_FFFF_FFFF for word in headers], [word >> 64 for word in headers]
        start, step = at // 8, spacing // 8
        stop = start + (count - 1) * step + 1
        return self.words[start:stop:step].tolist(), self.words[start + 1 : stop + 1 : step].tolist()
