"""Passes the network's password to the agent without exposing it to other users, and derives the key from it.

Every user can read a process's command line, and its owner can read its environment. A process that finds the password
in either one therefore re-executes itself at once (`reexec_with_pipe`), with the password in a pipe. `weave launch`
passes the password to the agent in the same way.

The agent keeps only the derived key. It writes no core dumps, and only root can trace it or read its memory.
"""

import ctypes
import hashlib
import os
import resource
from collections.abc import Mapping, Sequence
from typing import NoReturn

lazy from nacl.pwhash import argon2id

from adapters.shared.command_line import exec_program
from adapters.shared.join_token import Invitation, resembles_token
from adapters.shared.options.go_flags import LaunchArguments

VARIABLE = "WEAVE_PASSWORD"
OPTION = "--password"
OLD_VARIABLE = "WEAVE_OLD_PASSWORD"
OLD_OPTION = "--old-password"
NONE = "none"
"""During a rotation, this word stands for no password."""
SEPARATOR = "\0"
"""Separates two passwords. No option or variable can contain it."""
FD_OPTION = "--password-fd"
"""Internal option: the descriptor of the pipe that contains the password."""
KEY_FD_OPTION = "--key-fd"
"""Internal option: the descriptor of the pipe that contains the derived key. Unlike a password, the agent saves it."""
KEY_FILE_OPTION = "--key-file"
"""Internal option: a file with the derived key, for agents that Docker starts."""
INVITATION_FD_OPTION = "--invitation-fd"
"""Internal option: the descriptor of the pipe that contains the invitation of a token."""
KEY_SIZE = 32
NO_KEY = bytes(KEY_SIZE)
"""Represents no password during a rotation."""
SIZE_MAX = 4096
"""Bytes. A pipe accepts this many without a reader (PIPE_BUF)."""
SALT = b"weavenet control"
"""16 bytes. It is the same everywhere, because all hosts must derive the same key before they have communicated."""
NEWLINE_MARKER = b"\n"
"""Appended to the key of a password with a trailing newline, so that the agent can report this cause."""
NEWLINES = {"\r\n": "CRLF", "\n": "LF", "\r": "CR, the carriage return of a file from Windows"}
"""A trailing newline is part of the password. Stripping it would change the key of existing networks."""
PR_SET_DUMPABLE = 4
RELAUNCH = "stop and launch again with the password and --resume"


class PasswordError(Exception):
    """The password cannot be used; the message explains why, without the password."""


def warnings_about(password: str) -> list[str]:
    """Return a warning for each likely mistake in a result of `split`."""
    if password == NONE:
        return [f"the password is the word '{NONE}', which is easy to guess; for no password, unset {VARIABLE}"]
    if resembles_token(password.partition(SEPARATOR)[0]):
        return ["the password looks like a join token, and is used literally; to join with it, pass it to --join"]
    ends = zip(("password", "old password"), map(_trailing_newline, password.split(SEPARATOR)), strict=False)
    text = "the {} ends with a newline ({}), which is part of it: hosts without the newline will reject this one"
    return [text.format(which, end) for which, end in ends if end]


def stretched(password: str) -> bytes:
    """Derive the key of each password in a result of `split`, followed by `NEWLINE_MARKER` if one has a newline."""
    passwords = password.split(SEPARATOR)
    keys = b"".join(_key(password) if password else NO_KEY for password in passwords)
    return keys + NEWLINE_MARKER * any(map(_trailing_newline, passwords))


def keys_of(key_material: bytes | None) -> tuple[bytes | None, ...]:
    """Return the keys in a result of `stretched`, the new one first; None for no password."""
    key_material = key_material or NO_KEY
    keys = (key_material[end - KEY_SIZE : end] for end in range(KEY_SIZE, len(key_material) + 1, KEY_SIZE))
    return tuple(None if key == NO_KEY else key for key in keys)


def fingerprints(key_material: bytes | None) -> list[str]:
    """Return a one-way hash of each key in a result of `stretched`, to compare keys without revealing them."""
    return [hashlib.blake2s(key, person=b"weavekey").hexdigest() if key else "" for key in keys_of(key_material)]


def has_trailing_newline(key_material: bytes) -> bool:
    """Return whether a result of `stretched` comes from a password with a trailing newline."""
    return len(key_material) % KEY_SIZE == len(NEWLINE_MARKER) and key_material.endswith(NEWLINE_MARKER)


def _trailing_newline(password: str) -> str:
    return next((name for end, name in NEWLINES.items() if password.endswith(end)), "")


def _key(password: str) -> bytes:
    """Derive the key (32 bytes) from a password. Takes 0.1 s and 64 MiB; needed once per start.

    The handshake allows no offline guessing. The slow derivation is a second line of defence, against an attacker who
    has read the key from an agent's memory or can one day compute discrete logarithms. Source: Argon2id (RFC 9106).
    """
    return bytes(
        argon2id.kdf(
            KEY_SIZE,
            password.encode("utf-8", "surrogateescape"),
            SALT,
            opslimit=argon2id.OPSLIMIT_INTERACTIVE,
            memlimit=argon2id.MEMLIMIT_INTERACTIVE,
        )
    )


def split(args: Sequence[str], env: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return the password of a command line or environment, empty for none, and the command line without it.

    An old password follows the new one after `SEPARATOR`; one of the two may be empty. A missing or empty option falls
    back to the environment, as in Weave Net. Raises: PasswordError.
    """
    arguments = LaunchArguments.parse(args, (OPTION, OLD_OPTION))
    for option in arguments.options:
        if option.lacks_value:
            raise PasswordError(f"argument {option.name}: expected one argument")
    new = arguments.value(OPTION) or env.get(VARIABLE, "")
    old = arguments.value(OLD_OPTION) or env.get(OLD_VARIABLE, "")
    rest = arguments.without(OPTION, OLD_OPTION).words
    if not old:
        return new, rest
    both = ["" if password.strip() == NONE else password for password in (new, old)]
    if not new or not any(both):
        # An unreadable password file must not turn encryption off.
        text = f"{OLD_VARIABLE} or {OLD_OPTION} is set, but there is no new password"
        raise PasswordError(f"{text}: set {VARIABLE} to it, or to '{NONE}' to stop using the old one")
    return SEPARATOR.join(dict.fromkeys(both)), rest


def without_passwords(env: Mapping[str, str]) -> dict[str, str]:
    """Return an environment without the variables that hold passwords."""
    return {name: value for name, value in env.items() if name not in (VARIABLE, OLD_VARIABLE)}


def to_pipe(secret: str | bytes) -> int:
    """Write a password or key to a new pipe, and return the descriptor of its read end. Raises: PasswordError."""
    data = secret if isinstance(secret, bytes) else secret.encode("utf-8", "surrogateescape")
    if len(data) > SIZE_MAX:
        raise PasswordError(f"the password has {len(data)} bytes; the limit is {SIZE_MAX}")
    read_fd, write_fd = os.pipe()
    os.write(write_fd, data)
    os.close(write_fd)
    return read_fd


def from_pipe(fd: int) -> str:
    """Read the password from a pipe, and close the pipe. Raises: OSError."""
    with open(fd, "rb") as pipe:
        return pipe.read(SIZE_MAX).decode("utf-8", "surrogateescape")


def key_from_pipe(fd: int) -> bytes:
    """Read the derived key from a pipe, and close the pipe. Raises: OSError."""
    with open(fd, "rb") as pipe:
        return pipe.read(SIZE_MAX)


def invitation_from_pipe(fd: str) -> Invitation:
    """Read an invitation from a pipe, and close the pipe. Raises: PasswordError."""
    try:
        return Invitation.unpack(key_from_pipe(int(fd)))
    except (OSError, ValueError) as error:
        raise PasswordError(f"the invitation was not received: {error}") from error


def from_key_file(path: str) -> bytes:
    """Read the derived key from a file. Raises: PasswordError, because an agent must not run without its key."""
    try:
        with open(path, "rb") as file:
            key = file.read(SIZE_MAX)
    except OSError as error:
        raise PasswordError(f"{path}: {error.strerror}; {RELAUNCH}") from error
    if len(key) - has_trailing_newline(key) not in (KEY_SIZE, 2 * KEY_SIZE) or not any(keys_of(key)):
        raise PasswordError(f"{path} does not contain a valid key; {RELAUNCH}")
    return key


def reexec_with_pipe(module: str, verb: str, args: Sequence[str], password: str) -> NoReturn:
    """Execute one of our programs, passing it the password in a pipe. Raises: PasswordError."""
    fd = to_pipe(password)
    os.set_inheritable(fd, True)
    exec_program(module, (verb, FD_OPTION, str(fd), *args), without_passwords(os.environ))


def protect_process() -> None:
    """Disable core files, and access to the memory of this process by other users. Raises: OSError."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
