"""Defines `PeerFault`, the only exception that data from a peer can cause.

There are three kinds of error. A bug fails an assertion, which is never caught. An operating failure is returned as a
value. A protocol violation raises `PeerFault` during decoding, and the transport closes the connection.
"""


class PeerFault(Exception):
    """Data from a peer violates the protocol. The message names the violated rule."""
