"""Decodes user-written files: UTF-8 or UTF-16, with or without a byte order mark, and with any newline convention.

The commands and the agent both use it. It performs no I/O.
"""

from __future__ import annotations

import codecs

MARKS = (
    # The UTF-32 mark starts with the UTF-16 mark, so it must be tested first.
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte order marks, as written by Windows editors and PowerShell's `>`."""
ASCII_END = 0x80


def text_of(data: bytes) -> str:
    """Decode a file and normalise its newlines to LF. Raises: UnicodeDecodeError, with the offset in the file.

    Without a byte order mark, the file is read as UTF-8 unless its first two bytes look like UTF-16.
    """
    mark, encoding = next((entry for entry in MARKS if data.startswith(entry[0])), (b"", _unmarked(data)))
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        at = len(mark) + error.start
        raise UnicodeDecodeError(encoding, data, at, at + 1, error.reason) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _unmarked(data: bytes) -> str:
    """Guess the encoding of a file without a byte order mark, assuming that it starts with an ASCII character."""
    first, second = (*data[:2], 0, 0)[:2]
    if 0 < first < ASCII_END and second == 0 and len(data) > 1:
        return "utf-16-le"
    return "utf-16-be" if first == 0 and 0 < second < ASCII_END else "utf-8"
