"""Opens an authenticated connection to an agent, for tests that then send messages by hand."""

import asyncio

from adapters.agent.mesh.authenticator import Authenticator
from adapters.agent.mesh.handshake import HandshakeSucceeded, Refused

LOOPBACK = "127.0.0.1"
PREAMBLE_SIZE = 40
"""`weave`, the lowest and the highest version, the flags, and 32 random bytes."""


async def connect_and_handshake(
    port: int, key: bytes | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect and perform the handshake."""
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    outcome = await perform_handshake(reader, writer, key)
    assert isinstance(outcome, HandshakeSucceeded), outcome
    return reader, writer


async def perform_handshake(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, key: bytes | None = None, *, is_dialler: bool = True
) -> HandshakeSucceeded | Refused:
    """Perform the handshake on an open connection."""
    return await Authenticator(key).authenticate(reader, writer, LOOPBACK, is_dialler=is_dialler)
