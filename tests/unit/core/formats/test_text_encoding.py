"""Tests decoding of text files in different encodings, with or without a byte order mark."""

from __future__ import annotations

import pytest

from core.formats.text_encoding import text_of

TEXT = '{"title": "büro 東京"}\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_all_encodings_and_newline_styles_decode_to_the_same_text(encoding: str, end: str) -> None:
    assert text_of(TEXT.replace("\n", end).encode(encoding)) == TEXT


def test_utf_16_big_endian_byte_order_mark_is_recognised() -> None:
    assert text_of(b"\xfe\xff" + TEXT.encode("utf-16-be")) == TEXT


@pytest.mark.parametrize("data", [b"", b"a", b"\xef\xbb\xbf"])
def test_empty_one_byte_and_bom_only_files_are_decoded(data: bytes) -> None:
    assert text_of(data) == data.decode("utf-8-sig")


@pytest.mark.parametrize(
    ("data", "offset"), [("büro".encode("latin-1"), 1), (b"\xef\xbb\xbfab\xff", 5), (b"\xff\xfea", 2)]
)
def test_undecodable_input_is_rejected_with_its_byte_offset(data: bytes, offset: int) -> None:
    with pytest.raises(UnicodeDecodeError) as error:
        text_of(data)
    assert error.value.start == offset
