"""Reads the files that users write, with a size limit and clear errors.

A text is UTF-8, with or without a byte order mark. The YAML and JSON parsers get bytes, which they decode themselves.
"""

import io
import json
import math
from contextlib import nullcontext
from pathlib import Path
from typing import Any, BinaryIO

from core.formats.parse_errors import not_utf_8, parse_error_text


class FileError(ValueError):
    """A file is unreadable or invalid. The message explains why and what to do."""


def read_bytes(source: Path | BinaryIO, size_max: int) -> bytes:
    """Return a file or stream of at most `size_max` bytes. Raises: FileError, which does not name the source."""
    try:
        with source.open("rb") if isinstance(source, Path) else nullcontext(source) as file:
            data = file.read(size_max + 1)
    except OSError as error:
        raise FileError(f"cannot be read: {error.strerror}") from error
    if len(data) > size_max:
        raise FileError(f"has more than {size_max} bytes, which is the limit")
    return data


def read_text(path: Path, size_max: int) -> str:
    """Return the text of a file of at most `size_max` bytes, with newlines normalised to LF. Raises: FileError."""
    try:
        text = io.TextIOWrapper(io.BytesIO(read_bytes(path, size_max)), "utf-8-sig").read()
    except FileError as error:
        raise FileError(f"{path} {error}") from error
    except UnicodeDecodeError as error:
        raise FileError(f"{path} {not_utf_8(error.start)}") from error
    if "\0" in text:
        # UTF-16 without a byte order mark is valid UTF-8, and would make another password.
        raise FileError(f"{path} {not_utf_8(text.index(chr(0)))}")
    return text


def read_json(text: str) -> Any:
    """Parse a JSON text. Raises: FileError, also for infinite numbers and too many levels of nesting."""
    try:
        return json.loads(text, parse_float=_number, parse_constant=_number)
    except (ValueError, RecursionError) as error:
        raise FileError(f"not JSON: {parse_error_text(error)}") from error


def _number(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError(f"{text[:20]} is not a finite number")
    return value
