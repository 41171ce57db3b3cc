"""Reads a file of policies for `weave policy apply`: YAML or JSON, in UTF-8 or UTF-16."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from adapters.shared.command_line import Failure
from core.formats.parse_errors import parse_error_text
from core.policy.parse_yaml import documents_of
from core.policy.spelling import check_spelling
from core.policy.strict_reader import PolicyError

SIZE_MAX = 1024 * 1024
"""The maximum file size, which equals the limit for all facts of one host."""


# Any: the agent validates the content of a document.
def documents(path: str) -> Iterator[Any]:
    """Yield the objects of a file, or of standard input for `-`. Raises: Failure."""
    try:
        yield from documents_of(_text(path), path)
    except PolicyError as error:
        raise Failure(str(error)) from error
    except ValueError as error:
        raise Failure(f"{path} is not a valid YAML policy file: {parse_error_text(error)}") from error


def spelling_warnings(parsed: Iterable[Any]) -> list[str]:
    """Check documents for typing mistakes, which an older agent would accept. Raises: Failure."""
    try:
        return [warning for document in parsed for warning in check_spelling(document)]
    except PolicyError as error:
        raise Failure(str(error)) from error


def _text(path: str) -> str:
    """Return a file as YAML. Raises: Failure, ValueError."""
    try:
        if path == "-":
            data = sys.stdin.buffer.read(SIZE_MAX + 1)
        else:
            with open(path, "rb") as file:
                data = file.read(SIZE_MAX + 1)
    except OSError as error:
        raise Failure(f"{path} cannot be read: {error.strerror}") from error
    if len(data) > SIZE_MAX:
        raise Failure(f"{path} has more than {SIZE_MAX} bytes; split it")
    return data.decode(json.detect_encoding(data))
