"""Tests the messages between the agent and the DNS server."""

import os
import socket

import pytest

from adapters.shared.dns.control import WithSockets, packed, unpacker


def test_messages_are_decoded_however_the_stream_is_split() -> None:
    messages, decoder, decoded = [["begin"], ["names", {"zürich.": [1, b"\0"]}], ["end"]], unpacker(), []
    for byte in b"".join(map(packed, messages)):
        decoder.feed(bytes([byte]))
        decoded += decoder
    assert decoded == messages


def test_relay_sockets_are_closed_once_they_are_handed_over_and_not_before() -> None:
    agent, server = socket.socketpair()
    with agent, server, socket.socket(socket.AF_UNIX) as sock, socket.socket(socket.AF_UNIX) as unconnected:
        message, inode = WithSockets(packed(["relay"]), [sock]), os.fstat(sock.fileno()).st_ino
        with pytest.raises(OSError, match="not connected"):
            message.send(unconnected)
        message.send(agent)
        data, (fd,), *_ = socket.recv_fds(server, 99, 9)
        with socket.socket(fileno=fd):
            assert (data, os.fstat(fd).st_ino, sock.fileno()) == (message.data, inode, -1)
