"""Reads files that users pass to commands, with a size limit, encoding detection and clear errors.

All commands use `read_text`, except `weave sim`, which reads its scenarios itself with the same decoder (`text_of`).
"""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import Any

from core.formats.parse_errors import parse_error_text
from core.formats.text_encoding import text_of


class FileError(ValueError):
    """A file is unreadable or invalid. The message explains why and what to do."""


def read_text(path: Path, size_max: int) -> str:
    """Return the text of a file of at most `size_max` bytes, with newlines normalised to LF. Raises: FileError."""
    try:
        with path.open("rb") as file:
            data = file.read(size_max + 1)
    except OSError as error:
        raise FileError(f"cannot read {path}: {error.strerror}") from error
    if len(data) > size_max:
        raise FileError(f"{path} has more than {size_max} bytes, which is the limit")
    try:
        return text_of(data)
    except UnicodeDecodeError as error:
        raise FileError(f"{path} is not valid UTF-8 (see byte {error.start}): save it as UTF-8") from error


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
