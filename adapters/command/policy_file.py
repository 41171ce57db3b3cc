"""Reads a file of policies for `weave policy apply`: YAML or JSON."""

import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from adapters.shared.command_line import Failure
from adapters.shared.input_files import FileError, read_bytes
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
        yield from documents_of(read_bytes(sys.stdin.buffer if path == "-" else Path(path), SIZE_MAX), path)
    except FileError as error:
        raise Failure(f"{path} {error}") from error
    except PolicyError as error:
        raise Failure(str(error)) from error
    except ValueError as error:
        raise Failure(f"{path} is not a valid YAML policy file: {parse_error_text(error)}") from error


def spelling_warnings(parsed: Iterable[Any]) -> list[str]:
    """Check documents for typing mistakes, which the agent would accept. Raises: Failure."""
    try:
        return [warning for document in parsed for warning in check_spelling(document)]
    except PolicyError as error:
        raise Failure(str(error)) from error
