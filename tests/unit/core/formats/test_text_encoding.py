"""Tests decoding of text files in different encodings, with or without a byte order mark."""

from __future__ import annotations

import pytest

from core.formats.text_encoding import text_of

TEXT = '{"title": "büro 東京"}\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_text_reads_alike_in_each_encoding(encoding: str, end: str) -> None:
    assert text_of(TEXT.replace("\n", end).encode(encoding)) == TEXT


def test_a_mark_in_front_of_utf_16_that_starts_with_the_high_byte_is_understood() -> None:
    assert text_of(b"\xfe\xff" + TEXT.encode("utf-16-be")) == TEXT


@pytest.mark.parametrize("data", [b"", b"a", b"\xef\xbb\xbf"])
def test_short_files_are_texts(data: bytes) -> None:
    assert text_of(data) == data.decode("utf-8-sig")


@pytest.mark.parametrize(("data", "at"), [("büro".encode("latin-1"), 1), (b"\xef\xbb\xbfab\xff", 5), (b"\xff\xfea", 2)])
def test_what_is_no_text_is_refused_with_the_place_in_the_file(data: bytes, at: int) -> None:
    with pytest.raises(UnicodeDecodeError) as caught:
        text_of(data)
    assert caught.value.start == at
