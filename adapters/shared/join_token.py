"""Encodes and decodes the tokens with which a new host joins an encrypted network.

    weave1-SECRET@ADDRESS   a join token, whose secret is the password
    weave2-SECRET@ADDRESS   an invitation to a locked network, whose secret is the password and an `Invitation`

The secret ends with a checksum and is in base64, so an incomplete paste is detected. The address is plain text, so that
people can change it.
"""

import base64
import os
import re
import zlib
from typing import NamedTuple

from adapters.shared.command_line import Failure

FORM = re.compile(r"weave[12]-([\w-]+)@([\w\[:]\S*)", re.ASCII)
FRAGMENT = re.compile(r"(?i:weave[12])\W(?:[\w-]+@|dy[4-7])", re.ASCII)
"""What remains of a damaged token. The secret of a generated password starts with `dy4` to `dy7`, which distinguishes a
truncated token from a host name such as `weave1-node3`."""
DAMAGED = (
    "the token is incomplete or mistyped: copy it again, without quotation marks or punctuation around it; "
    "'weave token' prints it on a host that has joined"
)
MISPLACED = "a token is not a peer or a name: pass only the address after its '@', or launch with --join"
SECRET_SIZE = FINGERPRINT_SIZE = 16
INVITATION_SIZE = SECRET_SIZE + FINGERPRINT_SIZE
LIFETIME_MAX_MS = 3650 * 86_400_000
"""The longest time for which an invitation is valid."""


class Invitation(NamedTuple):
    """What an invitation's token has in addition to the password and the address."""

    secret: bytes
    issuer: str
    """The fingerprint of the issuer's host key, in hex."""

    def __repr__(self) -> str:
        return f"<Invitation by {self.issuer}>"

    def pack(self) -> bytes:
        """Return `INVITATION_SIZE` bytes."""
        return self.secret + bytes.fromhex(self.issuer)

    @staticmethod
    def unpack(data: bytes) -> Invitation:
        """Read a result of `pack`. Raises: ValueError."""
        if len(data) != INVITATION_SIZE:
            raise ValueError(f"it has {len(data)} bytes instead of {INVITATION_SIZE}")
        return Invitation(data[:SECRET_SIZE], data[SECRET_SIZE:].hex())


def encode(password: str, address: str, invitation: Invitation | None = None) -> str:
    """Return a token."""
    data = os.fsencode(password) + (b"" if invitation is None else invitation.pack())
    # The checksums of the two kinds differ, so that one is never read as the other.
    kind, checksum = (1, zlib.crc32(data)) if invitation is None else (2, zlib.crc32(data, 2))
    secret = base64.urlsafe_b64encode(data + checksum.to_bytes(4, "big")).decode().rstrip("=")
    return f"weave{kind}-{secret}@{address}"


def decode(token: str) -> tuple[str, str]:
    """Return the password and the address in a token. Raises: Failure, whose text contains no part of the token."""
    return _parse(token)[:2]


def invitation_in(token: str) -> Invitation | None:
    """Return the invitation in a token, if it has one. Raises: as `decode`."""
    return _parse(token)[2]


def resembles_token(arg: str) -> bool:
    """Return whether a word contains a token or a recognisable part of one, and so must be treated as a secret."""
    return FRAGMENT.search(arg) is not None


def _parse(token: str) -> tuple[str, str, Invitation | None]:
    match = FORM.fullmatch(token.strip())
    if match and len(match[1]) % 4 != 1:
        data, invitation = base64.urlsafe_b64decode(f"{match[1]}==")[:-4], None
        if match[0].startswith("weave2") and len(data) > INVITATION_SIZE:
            data, invitation = data[:-INVITATION_SIZE], Invitation.unpack(data[-INVITATION_SIZE:])
        password = os.fsdecode(data)
        if password and encode(password, match[2], invitation) == match[0]:
            return password, match[2], invitation
    raise Failure(DAMAGED)
