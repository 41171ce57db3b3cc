"""Connects to a Weave Net router as a new peer, completes the handshake, and disconnects.

During a migration, the agent uses this to cause a topology change, which makes Weave Net's routers flush their stale
forwarding flows (`adapters/agent/migration/stale_flows.py`). No gossip or frames are exchanged.

Source: version 2 of the protocol in Weave Net's `mesh/protocol.go` and `mesh/protocol_crypto.go`.
"""

import contextlib
import hashlib
import socket
import struct

from nacl.bindings import crypto_box_beforenm, crypto_box_keypair, crypto_secretbox

from adapters.shared.weave_net.report import TRANSIENT_NICKNAME

HEADER = b"weave\x02\x02"
"""With the lowest and the highest version."""
FEATURES = {
    "PeerNameFlavour": "mac",
    "Name": "02:77:65:61:76:65",
    "NickName": TRANSIENT_NICKNAME,
    "UID": "1",
    "ConnID": "1",
}
GOB_MAP_TYPE, GOB_MAP_VALUE = bytes.fromhex("0eff81040102ff8200010c010c0000"), bytes.fromhex("ff8200")
"""In Go's gob encoding: the message that defines `map[string]string`, and the start of a value of that type."""
FIRST_NONCE = b"\xc0" + bytes(23)
"""Of the TCP messages that the dialling side sends."""


def join_and_leave(connection: socket.socket, password: bytes) -> None:
    """Complete the handshake, and wait until the router has closed the connection. Raises: OSError."""
    public, private = crypto_box_keypair()
    greeting = HEADER + (b"\x01" + public if password else b"\x00")
    connection.sendall(greeting)
    with connection.makefile("rb") as stream:
        response, flag = stream.read(len(greeting)), len(HEADER)
        if len(response) != len(greeting) or response[flag] != greeting[flag]:
            raise ConnectionError("the router has refused the handshake")
        message = _gob_features()
        if password:
            shared = crypto_box_beforenm(response[flag + 1 :], private)
            message = crypto_secretbox(message, FIRST_NONCE, hashlib.sha256(shared + password).digest())
        connection.sendall(struct.pack("!I", len(message)) + message)
        # Closing with unread data would reset the connection, possibly before the router has read the message.
        connection.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):
            stream.read()


def _gob_features() -> bytes:
    """Every length is below 128, so it takes one byte."""
    texts = b"".join(bytes([len(text)]) + text.encode() for pair in FEATURES.items() for text in pair)
    value = GOB_MAP_VALUE + bytes([len(FEATURES)]) + texts
    return GOB_MAP_TYPE + bytes([len(value)]) + value
