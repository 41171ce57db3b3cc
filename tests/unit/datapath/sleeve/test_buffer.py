"""Tests that Python and C see the same bytes of a packet buffer, at any alignment."""

import ctypes
import random
import struct

import pytest

from datapath.sleeve.buffer import Buffer


@pytest.mark.parametrize(
    ("spacing", "count", "at"), [(40, 1, 8), (40, 1, 3), (40, 5, 16), (41, 5, 0), (40, 5, 4), (16, 16, 0)]
)
def test_headers_are_read_at_any_offset_and_spacing(spacing: int, count: int, at: int) -> None:
    buffer = Buffer(256)
    buffer.view[:] = random.Random(1).randbytes(256)
    expected = [struct.unpack_from("<QQ", buffer.view, at + index * spacing) for index in range(count)]
    assert list(zip(*buffer.headers(spacing, count, at), strict=True)) == expected


def test_address_is_that_of_the_view_behind_the_headroom() -> None:
    buffer = Buffer(16, before=8)
    buffer.view[:2] = b"ab"
    buffer.pointer(-1)[0] = ord("x")
    assert ctypes.string_at(buffer.address - 1, 3) == buffer.data[7:10] == b"xab"


def test_slices_are_the_complete_ones_and_show_later_writes() -> None:
    buffer = Buffer(16)
    slices = buffer.slices(spacing=6, size=3, shift=1)
    buffer.view[:] = b"0123456789abcdef"
    assert list(map(bytes, slices)) == [b"123", b"789", b"def"]
    assert list(map(bytes, buffer.slices(spacing=6, size=3, shift=2))) == [b"234", b"89a"]
