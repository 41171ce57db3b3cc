"""Encodes and decodes the join token, `weave1-SECRET@ADDRESS`, with which a new host joins an encrypted network.

The secret is the password and a checksum in base64, so an incomplete paste is detected. The address is plain text, so
that people can change it.
"""

from __future__ import annotations

import base64
import os
import re
import zlib

from adapters.shared.command_line import Failure

FORM = re.compile(r"weave1-([\w-]+)@([\w\[:]\S*)", re.ASCII)
FRAGMENT = re.compile(r"(?i:weave1)\W(?:[\w-]+@|dy[4-7])", re.ASCII)
"""What remains of a damaged token. The secret of a generated password starts with `dy4` to `dy7`, which distinguishes a
truncated token from a host name such as `weave1-node3`."""
DAMAGED = (
    "the token is incomplete or mistyped: copy it again, without quotation marks or punctuation around it; "
    "'weave token' prints it on a host that has joined"
)
MISPLACED = "a token is not a peer or a name: pass only the address after its '@', or launch with --join"


def encode(password: str, address: str) -> str:
    """Return a token."""
    data = os.fsencode(password)
    secret = base64.urlsafe_b64encode(data + zlib.crc32(data).to_bytes(4, "big")).decode().rstrip("=")
    return f"weave1-{secret}@{address}"


def decode(token: str) -> tuple[str, str]:
    """Return the password and the address in a token. Raises: Failure, whose text contains no part of the token."""
    match = FORM.fullmatch(token.strip())
    if match and len(match[1]) % 4 != 1:
        password = os.fsdecode(base64.urlsafe_b64decode(f"{match[1]}==")[:-4])
        if password and encode(password, match[2]) == match[0]:
            return password, match[2]
    raise Failure(DAMAGED)


def resembles_token(arg: str) -> bool:
    """Return whether a word contains a token or a recognisable part of one, and so must be treated as a secret."""
    return FRAGMENT.search(arg) is not None
