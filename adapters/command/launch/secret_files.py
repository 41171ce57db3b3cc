"""Reads the files of `--join-file`, `--password-file` and `--old-password-file`.

A join file holds a token, or the whole command that `weave token` or `weave invite` printed.
No message quotes a secret.
"""

import re
import shlex
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from adapters.shared.command_line import Failure
from adapters.shared.input_files import FileError, read_text
from adapters.shared.join_token import FORM, resembles_token
from adapters.shared.options.go_flags import Argument
from adapters.shared.options.settings import launch_arguments
from adapters.shared.password_mistakes import CONSEQUENCE, password_warning

SIZE_MAX = 16_384
REST_OF_ADDRESS = re.compile(r"\n[ \t]*[\w.:%\]][\w.:%\]-]*['\"]?(?:[ \t]*(?:\n|$)|[ \t]+--)", re.ASCII)
"""A line break, and then a single word that could continue an address."""
COMMENT = re.compile(r"(?:^|\s)#.*")
FIRST_OPTION = re.compile(r"(?:^\s*|\blaunch\s+)--[a-z]")
REST_OF_VALUE = re.compile(r"""\s*([\w.:/,=][\w.:/,=-]*)['"]?(?:\s*$|\s+--|\s+['"]?weave\d-)""", re.ASCII)
"""A line that starts with a single word, which could continue the value of an option."""
OWN_WORD = re.compile(r"[A-Za-z][\w.,-]*|\d+(\.\d+){3}(:\d+)?")
"""A word, a host name or an address, none of which continues a number."""


class Secret(NamedTuple):
    """What a file contains."""

    text: str
    """The password or token."""
    warning: str = ""
    options: tuple[Argument, ...] = ()
    """The options of the join command around a token."""
    wrapped: tuple[str, ...] = ()
    """The names of those options whose value seems to continue on the next line."""


def read_password(option: str, path: str, *, may_be_token: bool) -> Secret:
    """Return the password in a file, without trailing newlines. Raises: Failure."""
    text = _read(option, path)
    tokens = _tokens_in(text)
    if may_be_token and len(tokens) == 1:
        return Secret(tokens[0])
    if "\n" in text:
        return Secret(text, f"{option}: {path} has several lines, which are all part of the password; {CONSEQUENCE}")
    return Secret(text, password_warning(f"{option}: the password in {path}", text))


def read_join_command(option: str, path: str) -> Secret:
    """Return the token in a file, and the options of its command. Raises: Failure."""
    text = _read(option, path).replace("\\\n", "")
    tokens = _tokens_in(text)
    if len(tokens) != 1:
        raise Failure(f"{option}: {path} must contain exactly one complete token")
    before, token, after = text.partition(tokens[0])
    warning = ""
    if REST_OF_ADDRESS.match(after):
        warning = (
            f"{option}: the address in {path} is read as {token.partition('@')[2]}, but seems to continue on the next "
            "line; if so, join the two lines, and correct the peer with 'weave connect --replace ADDRESS'"
        )
    return Secret(token, warning, _options_of_command(before + token + _rest_of_command(after)), _wrapped_options(text))


def _read(option: str, path: str) -> str:
    if not path or resembles_token(path):
        raise Failure(f"{option} needs the name of a file")
    try:
        text = read_text(Path(path), SIZE_MAX).rstrip("\n")
    except FileError as error:
        raise Failure(f"{option}: {error}") from error
    if not text.strip() or "\0" in text:
        raise Failure(f"{option}: {path} is empty, or is not a text file")
    return text


def _tokens_in(text: str) -> list[str]:
    return [word for word in (word.strip("'\"") for word in text.split()) if FORM.fullmatch(word)]


def _rest_of_command(text: str) -> str:
    """Return, as one line, what follows a token: the rest of its line, and the lines that continue its options."""
    lines = (COMMENT.sub("", line) for line in text.split("\n"))
    words = next(lines).split()
    for more in filter(None, map(str.split, lines)):
        lacks_value = any(option.lacks_value for option in launch_arguments(words).options)
        if not lacks_value and not re.match("--[a-z]", more[0]):
            break
        words += more
    # A closing quotation mark belongs to the token.
    return " " * text[:1].isspace() + " ".join(words)


def _options_of_command(text: str) -> tuple[Argument, ...]:
    """Return the options of the command in a text that ends with the token's line.

    The command begins after the last `weave launch`. Without those words, it begins on the first line that starts
    with an option, or else on the token's line.
    """
    *earlier, last = text.split("\n")
    lines = [*(COMMENT.sub("", line) for line in earlier), last]
    _, *commands = re.split(r"\bweave\s+launch\s", " ".join(lines))
    first = next((index for index, line in enumerate(lines) if FIRST_OPTION.search(line)), -1)
    command = commands[-1] if commands else " ".join(lines[first:])
    try:
        words = shlex.split(command, comments=True)
    except ValueError:
        # The command is itself in quotation marks, as in `ssh HOST 'weave launch …'`.
        words = [word.strip("'\"") for word in command.split()]
    # Prose around the command may have dashes, which would end the options or count as unknown ones.
    return tuple(launch_arguments([word for word in words if not re.fullmatch("-+", word)]).options)


def _wrapped_options(text: str) -> tuple[str, ...]:
    """Return the names of the options that end a line, if the next line seems to have the rest of their value."""
    words, wrapped = list[str](), []
    for line, following in pairwise(COMMENT.sub("", line) for line in text.split("\n")):
        words += (word.lstrip("'\"") for word in line.split())
        rest = REST_OF_VALUE.match(following)
        if rest and line.strip():
            last = launch_arguments(words[-2:]).items[-1]
            if last.takes_value and not last.lacks_value and _continues(last.value, rest[1]):
                wrapped.append(last.name)
    return tuple(wrapped)


def _continues(value: str, word: str) -> bool:
    """Return whether a word could be the rest of a value, rather than a peer or the end of a letter."""
    if value.endswith(("'", '"')) or word.istitle():
        return False
    return not (value[-1:].isdigit() and OWN_WORD.fullmatch(word))
