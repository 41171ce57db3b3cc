"""Edits members of a JSON object in place, preserving the rest of the text byte for byte.

Large numbers, member order, escapes and whitespace pass through unchanged. Member names are matched as Docker's Go
decoder does: case-insensitively, and the last duplicate wins.
"""

import json
import re
from typing import Any

_WHITESPACE = re.compile(r"[ \t\r\n]*")
_DECODER = json.JSONDecoder()


class DocumentError(Exception):
    """The text is not a JSON object."""


class JsonEdit:
    """An editable JSON object."""

    def __init__(self, text: str) -> None:
        """Parse the text of an object. Raises: DocumentError."""
        self._text = text
        self._spans: dict[str, tuple[int, int]] = {}
        self._is_empty = True
        try:
            self._end = self._scan()
        except (ValueError, IndexError, RecursionError) as error:
            raise DocumentError(str(error)) from error

    def __str__(self) -> str:
        """Return the text as it is now."""
        return self._text

    def get(self, name: str) -> Any:  # arbitrary JSON
        """Return the value of a member; None for null, and if there is none."""
        span = self._spans.get(name.lower())
        return None if span is None else json.loads(self._text[span[0] : span[1]])

    def part(self, name: str) -> JsonEdit:
        """Return a member that is an object; an empty one for null, and if there is none. Raises: DocumentError."""
        span = self._spans.get(name.lower())
        text = "null" if span is None else self._text[span[0] : span[1]]
        return JsonEdit("{}" if text == "null" else text)

    def set(self, name: str, value: object) -> None:
        """Replace or add a member. A `JsonEdit` value is inserted verbatim."""
        text = str(value) if isinstance(value, JsonEdit) else json.dumps(value)
        span = self._spans.get(name.lower())
        if span is None:
            comma = "" if self._is_empty else ","
            new = f"{self._text[: self._end]}{comma}{json.dumps(name)}:{text}{self._text[self._end :]}"
        else:
            new = self._text[: span[0]] + text + self._text[span[1] :]
        self.__init__(new)  # type: ignore[misc]  # all positions have moved

    def _scan(self) -> int:
        """Index the members; return the offset of the closing brace. Like Go's decoder, ignore what follows it."""
        offset = self._skip(0)
        if self._text[offset] != "{":
            raise ValueError("not an object")
        offset = self._skip(offset + 1)
        if self._text[offset] == "}":
            return offset
        self._is_empty = False
        while True:
            if self._text[offset] != '"':
                raise ValueError("a member has no name")
            name, offset = _DECODER.raw_decode(self._text, offset)
            offset = self._skip(offset)
            if self._text[offset] != ":":
                raise ValueError("a member has no value")
            begin = self._skip(offset + 1)
            _, end = _DECODER.raw_decode(self._text, begin)
            self._spans[name.lower()] = (begin, end)
            offset = self._skip(end)
            if self._text[offset] == "}":
                return offset
            if self._text[offset] != ",":
                raise ValueError("missing comma between members")
            offset = self._skip(offset + 1)

    def _skip(self, offset: int) -> int:
        match = _WHITESPACE.match(self._text, offset)
        assert match is not None, "it matches nothing as well"
        return match.end()


def document_of(body: bytes) -> JsonEdit:
    """Parse bytes losslessly, so that `bytes_of` returns the same bytes. Raises: DocumentError."""
    return JsonEdit(body.decode("utf-8", "surrogateescape"))


def bytes_of(document: JsonEdit) -> bytes:
    """Return the bytes of a document."""
    return str(document).encode("utf-8", "surrogateescape")
