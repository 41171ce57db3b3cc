"""Words the errors of the JSON, YAML, TOML and regular expression parsers for users."""

from typing import Protocol


class ReaderError(Protocol):
    """PyYAML's error for bytes that are no acceptable text."""

    encoding: str
    character: int
    position: int


def parse_error_text(error: Exception) -> str:
    """Return the parser's message, unless the input has only hit one of the interpreter's limits."""
    if isinstance(error, RecursionError):
        return "it is nested too deeply"
    if isinstance(error, UnicodeDecodeError):
        return f"it {not_utf_8(error.start)}"
    # Python has no type of exception for its limit on digits.
    return "a number in it has too many digits" if "int_max_str_digits" in str(error) else str(error)


def not_text(error: ReaderError) -> str:
    """Return the end of a sentence about a file whose bytes YAML does not accept."""
    # PyYAML gives this name as the encoding of a text that has a control character.
    is_control = error.encoding == "unicode" and error.character != 0
    return f"has a control character (see position {error.position})" if is_control else not_utf_8(error.position)


def not_utf_8(offset: int) -> str:
    """Return the end of a sentence about a file whose bytes are no text."""
    return f"is not valid UTF-8 (see byte {offset}): save it as UTF-8"
