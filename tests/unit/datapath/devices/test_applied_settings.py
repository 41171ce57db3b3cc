"""Tests how a link's alternative names are read from netlink."""

import struct

from datapath.devices.applied_settings import _alternative_names


def test_padding_after_each_name_is_skipped() -> None:
    attributes = ((7, b"ab\0\0"), (8, b"abc\0"), (9, b"abcd\0\0\0\0"), (10, b"abcde\0\0\0"), (6, b"a\0\0\0"))
    properties = b"".join(struct.pack("=HH", length, 53) + padded for length, padded in attributes)
    assert list(_alternative_names(properties)) == ["ab", "abc", "abcd", "abcde", "a"]
