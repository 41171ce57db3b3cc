"""Tests which DNS queries may share a response."""

import pytest

from adapters.dns_server.equal_queries import key_of

QUERY = b"\x12\x34\x01\x00\0\1\0\0\0\0\0\0" + b"\x03web\x07example\0" + b"\0\x01\0\x01"
"""With recursion desired, for type A and class IN."""


@pytest.mark.parametrize(
    ("old", "new", "is_equal"),
    [
        pytest.param(b"\x12\x34", b"\x56\x78", True, id="ID"),
        pytest.param(b"web", b"wEB", True, id="letter case"),
        pytest.param(b"web", b"www", False, id="name"),
        pytest.param(b"\0\x01\0\x01", b"\0\x1c\0\x01", False, id="type AAAA"),
        pytest.param(b"\0\x01\0\x01", b"\x01\x01\0\x01", False, id="type CAA"),
        pytest.param(b"\0\x01\0\x01", b"\0\x01\0\x03", False, id="class"),
        pytest.param(b"\x34\x01\x00", b"\x34\x01\x10", False, id="checking disabled"),
    ],
)
def test_queries_are_equal_if_only_id_or_letter_case_differ(old: bytes, new: bytes, is_equal: bool) -> None:
    assert QUERY.count(old) == 1
    assert (key_of(QUERY.replace(old, new), is_tcp=False) == key_of(QUERY, is_tcp=False)) == is_equal


def test_type_has_no_letter_case() -> None:
    https, other = (QUERY[:-3] + letter + QUERY[-2:] for letter in (b"A", b"a"))
    assert key_of(https, is_tcp=False) != key_of(other, is_tcp=False)


def test_transports_share_no_response() -> None:
    assert key_of(QUERY, is_tcp=True) != key_of(QUERY, is_tcp=False)
