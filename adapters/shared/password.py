"""Passes the password of the network to the agent, without leaving it where others can read it.

All users can read the command line of a process, and its owner can read the environment. So a process that finds the
password in one of them restarts itself at once (`begin_anew`), with the same process id and the password in a pipe.
`weave launch` passes the password on to the agent in the same way.

The agent keeps only the key that is derived from the password. It writes no core file, and other users can neither
attach a debugger nor read its memory through `/proc`. Root always can.
"""

from __future__ import annotations

import ctypes
import hashlib
import os
import resource
from collections.abc import Mapping, Sequence
from typing import NoReturn

from adapters.shared.command_line import exec_program
from adapters.shared.join_token import resembles_token

VARIABLE = "WEAVE_PASSWORD"
OPTION = "--password"
OLD_VARIABLE = "WEAVE_OLD_PASSWORD"
OLD_OPTION = "--old-password"
NONE = "none"
"""As one of two passwords, this word stands for no password."""
SEPARATOR = "\0"
"""Stands between two passwords. No option or variable can contain it."""
FD_OPTION = "--password-fd"
"""Internal option: the descriptor of the pipe that contains the password."""
KEY_FD_OPTION = "--key-fd"
"""Internal option: the descriptor of the pipe that contains the derived key. Unlike a password, the agent saves it."""
KEY_FILE_OPTION = "--key-file"
"""Internal option: a file with the derived key, for agents that Docker starts."""
KEY_SIZE = 32
NO_KEY = bytes(KEY_SIZE)
"""Stands for no password beside another key."""
SIZE_MAX = 4096
"""Bytes. A pipe takes as many before anybody reads (PIPE_BUF)."""
SALT = b"weavenet control"
"""16 bytes. It is the same everywhere, because all hosts must derive the same key before they have communicated."""
NEWLINE_MARKER = b"\n"
"""Follows the key of a password that ends with a line end, so that the agent can name this cause of refusals."""
LINE_ENDS = {"\r\n": "CRLF", "\n": "LF", "\r": "CR, the carriage return of a file from Windows"}
"""They are part of a password. If they were stripped, hosts of older versions that have them would refuse this one."""
PR_SET_DUMPABLE = 4


class PasswordError(Exception):
    """The password cannot be used; the text says why, without the password."""


def warnings_about(password: str) -> list[str]:
    """Return what is probably a mistake in a result of `split`, one line each."""
    if password == NONE:
        return [f"the password is the word '{NONE}', which is easy to guess; for no password, unset {VARIABLE}"]
    if resembles_token(password.partition(SEPARATOR)[0]):
        return ["the password looks like a join token, and is used literally; to join with it, pass it to --join"]
    ends = zip(("password", "old password"), map(_line_end, password.split(SEPARATOR)), strict=False)
    text = "the {} ends with a newline ({}), which is part of it: hosts without the newline will reject this one"
    return [text.format(which, end) for which, end in ends if end]


def stretched(password: str) -> bytes:
    """Return what an agent keeps of a result of `split`: the key of each password, and `NEWLINE_MARKER` if one has
    that."""
    each = password.split(SEPARATOR)
    return b"".join(_key(one) if one else NO_KEY for one in each) + NEWLINE_MARKER * any(map(_line_end, each))


def keys_of(kept: bytes | None) -> tuple[bytes | None, ...]:
    """Return the keys in a result of `stretched`, the new one first; None for no password."""
    kept = kept or NO_KEY
    keys = (kept[end - KEY_SIZE : end] for end in range(KEY_SIZE, len(kept) + 1, KEY_SIZE))
    return tuple(None if key == NO_KEY else key for key in keys)


def fingerprints(kept: bytes | None) -> list[str]:
    """Return a one-way hash of each key in a result of `stretched`, to compare keys without revealing them."""
    return [hashlib.blake2s(key, person=b"weavekey").hexdigest() if key else "" for key in keys_of(kept)]


def has_trailing_newline(kept: bytes) -> bool:
    """Say whether a result of `stretched` is that of a password with a line end."""
    return len(kept) % KEY_SIZE == len(NEWLINE_MARKER) and kept.endswith(NEWLINE_MARKER)


def _line_end(password: str) -> str:
    return next((name for end, name in LINE_ENDS.items() if password.endswith(end)), "")


def _key(password: str) -> bytes:
    """Derive the key (32 bytes) from a password. Takes 0.1 s and 64 MiB; needed once per start.

    The handshake reveals nothing with which guesses could be tested. The slow derivation is a second defence: against
    somebody who has read the key from an agent's memory, or can compute discrete logarithms one day. Source: Argon2id
    (RFC 9106).
    """
    from nacl.pwhash import argon2id

    return bytes(
        argon2id.kdf(
            KEY_SIZE,
            password.encode("utf-8", "surrogateescape"),
            SALT,
            opslimit=argon2id.OPSLIMIT_INTERACTIVE,
            memlimit=argon2id.MEMLIMIT_INTERACTIVE,
        )
    )


def split(words: Sequence[str], env: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return the password of a command line or environment, empty for none, and the command line without it.

    An old password follows the new one after `SEPARATOR`; of these two, one may be empty. If an option is missing or
    empty, the environment counts, as in Weave Net. Raises: PasswordError.
    """
    new, rest = _take(OPTION, words)
    old, rest = _take(OLD_OPTION, rest)
    new, old = new or env.get(VARIABLE, ""), old or env.get(OLD_VARIABLE, "")
    if not old:
        return new, rest
    both = ["" if one.strip() == NONE else one for one in (new, old)]
    if not new or not any(both):
        # A file that could not be read must not open the network.
        text = f"{OLD_VARIABLE} or {OLD_OPTION} is set, but there is no new password"
        raise PasswordError(f"{text}: set {VARIABLE} to it, or to '{NONE}' to stop using the old one")
    return SEPARATOR.join(dict.fromkeys(both)), rest


def _take(option: str, words: Sequence[str]) -> tuple[str, list[str]]:
    """Return the last value of an option, which may have one dash only, and the other words. Raises: PasswordError."""
    found, rest, spellings = "", [], (option, option[1:])
    remaining = iter(words)
    for word in remaining:
        if word == "--":
            rest += [word, *remaining]
        elif word in spellings:
            value = next(remaining, None)
            if value is None:
                raise PasswordError(f"argument {option}: expected one argument")
            found = value
        elif word.partition("=")[0] in spellings:
            found = word.partition("=")[2]
        else:
            rest.append(word)
    return found, rest


def without_passwords(env: Mapping[str, str]) -> dict[str, str]:
    """Return an environment without the variables that hold passwords."""
    return {name: value for name, value in env.items() if name not in (VARIABLE, OLD_VARIABLE)}


def to_pipe(secret: str | bytes) -> int:
    """Write a password or key to a new pipe, and return the descriptor of its read end. Raises: PasswordError."""
    data = secret if isinstance(secret, bytes) else secret.encode("utf-8", "surrogateescape")
    if len(data) > SIZE_MAX:
        raise PasswordError(f"the password has {len(data)} bytes; the limit is {SIZE_MAX}")
    reading, writing = os.pipe()
    os.write(writing, data)
    os.close(writing)
    return reading


def from_pipe(fd: int) -> str:
    """Read the password from a pipe, and close the pipe. Raises: OSError."""
    with open(fd, "rb") as pipe:
        return pipe.read(SIZE_MAX).decode("utf-8", "surrogateescape")


def key_from_pipe(fd: int) -> bytes:
    """Read the derived key from a pipe, and close the pipe. Raises: OSError."""
    with open(fd, "rb") as pipe:
        return pipe.read(SIZE_MAX)


def from_key_file(path: str) -> bytes:
    """Read the derived key from a file. Raises: PasswordError, because an agent must not run without its key."""
    try:
        with open(path, "rb") as file:
            key = file.read(SIZE_MAX)
    except OSError as error:
        raise PasswordError(f"{path}: {error.strerror}; stop and launch again with the password") from error
    if len(key) - has_trailing_newline(key) not in (KEY_SIZE, 2 * KEY_SIZE) or not any(keys_of(key)):
        raise PasswordError(f"{path} does not contain a valid key; stop and launch again with the password")
    return key


def begin_anew(module: str, verb: str, words: Sequence[str], password: str) -> NoReturn:
    """Go on as a program of ours, with the password in a pipe. Raises: PasswordError."""
    fd = to_pipe(password)
    os.set_inheritable(fd, True)
    exec_program(module, (verb, FD_OPTION, str(fd), *words), without_passwords(os.environ))


def protect_process() -> None:
    """Disable core files, and access to the memory of this process by other users. Raises: OSError."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
