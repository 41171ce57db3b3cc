"""Batched UDP I/O for the DNS server, with recvmmsg(2) and sendmmsg(2).

The event loop (`worker.py`) calls `Datagrams.serve` when a socket is readable. Python's socket API would need two
system calls and an address object per query.

A batch is one buffer with slots of equal size. Each response overwrites its query, so both directions use the same
buffers and addresses, and the kernel structures are initialised only once.
"""

import ctypes
import socket
import struct
from collections.abc import Callable
from typing import Any

from adapters.dns_server.wire import UDP_SIZE_MAX

BATCH = 32
"""Datagrams that are read with one system call."""
_LIBRARY = ctypes.CDLL(None)
_LIBRARY.recvmmsg.argtypes = (ctypes.c_int, ctypes.c_void_p, ctypes.c_uint, ctypes.c_int, ctypes.c_void_p)
_LIBRARY.sendmmsg.argtypes = (ctypes.c_int, ctypes.c_void_p, ctypes.c_uint, ctypes.c_int)

SocketAddress = tuple[Any, ...]
"""As in `socket`: the number of its parts depends on the family."""


class _Vector(ctypes.Structure):
    """`struct iovec`."""

    _fields_ = (("base", ctypes.c_void_p), ("size", ctypes.c_size_t))


class _Head(ctypes.Structure):
    """`struct msghdr`."""

    _fields_ = (
        ("name", ctypes.c_void_p),
        ("name_size", ctypes.c_uint),
        ("vectors", ctypes.c_void_p),
        ("vector_count", ctypes.c_size_t),
        ("control", ctypes.c_void_p),
        ("control_size", ctypes.c_size_t),
        ("flags", ctypes.c_int),
    )


class _Message(ctypes.Structure):
    """`struct mmsghdr`."""

    _fields_ = (("head", _Head), ("size", ctypes.c_uint))


_MESSAGE_SIZE = ctypes.sizeof(_Message)
_NUMBERS = _MESSAGE_SIZE // 4
_SIZE_AT = _Message.size.offset // 4
"""The structures are accessed as integer arrays, because ctypes attributes are slow."""


class Datagrams:
    """The buffers for the sockets of one address family."""

    def __init__(self, family: int) -> None:
        self._family = family
        self._name_size = 16 if family == socket.AF_INET else 28
        self._slots = ctypes.create_string_buffer(BATCH * UDP_SIZE_MAX)
        self._names = ctypes.create_string_buffer(BATCH * self._name_size)
        self._queries, self._query_vectors = self._messages()
        self._answers, self._answer_vectors = self._messages()

    def serve(
        self,
        listener: socket.socket,
        answer: Callable[[bytes], bytes | None],
        answer_on_slow_path: Callable[[bytes, SocketAddress], bytes | None],
    ) -> bool:
        """Answer up to `BATCH` queued queries; return whether there may be more.

        `answer_on_slow_path` is called if `answer` returns None. If its result is empty or None, nothing is sent.
        """
        fd = listener.fileno()
        # An error here is a delivery failure of an earlier response, and is ignored.
        count = max(0, _LIBRARY.recvmmsg(fd, self._queries, BATCH, socket.MSG_DONTWAIT, None))
        slots = memoryview(self._slots).cast("B")
        sizes = memoryview(self._queries).cast("B").cast("I")[_SIZE_AT::_NUMBERS]
        answer_sizes = memoryview(self._answer_vectors).cast("B").cast("L")[1::2]
        begin = at = 0
        for number in range(count):
            query = bytes(slots[at : at + sizes[number]])
            reply = answer(query)
            if reply is None:
                # The slow path takes longer, so the preceding responses are sent first.
                self._send(fd, begin, number)
                begin = number
                reply = answer_on_slow_path(query, self._source(number))
            if reply:
                size = answer_sizes[number] = len(reply)
                slots[at : at + size] = reply
            else:
                self._send(fd, begin, number)
                begin = number + 1
            at += UDP_SIZE_MAX
        self._send(fd, begin, count)
        return bool(count == BATCH)

    def _send(self, fd: int, begin: int, end: int) -> None:
        while begin < end:
            sent = _LIBRARY.sendmmsg(fd, ctypes.byref(self._answers, begin * _MESSAGE_SIZE), end - begin, 0)
            # A response that cannot be sent is skipped; the client will retransmit its query.
            begin += max(1, sent)

    def _source(self, number: int) -> SocketAddress:
        """Return the sender of a query."""
        name = self._names.raw[number * self._name_size : (number + 1) * self._name_size]
        port = int.from_bytes(name[2:4])
        if self._family == socket.AF_INET:
            return socket.inet_ntoa(name[4:8]), port
        flow, address, scope = struct.unpack("=4x4s16sI", name)
        return socket.inet_ntop(self._family, address), port, int.from_bytes(flow), scope

    def _messages(self) -> tuple[ctypes.Array[_Message], ctypes.Array[_Vector]]:
        """Return the structures for one direction. They point to the slots."""
        messages, vectors = (_Message * BATCH)(), (_Vector * BATCH)()
        for number, (message, vector) in enumerate(zip(messages, vectors, strict=True)):
            vector.base = ctypes.addressof(self._slots) + number * UDP_SIZE_MAX
            vector.size = UDP_SIZE_MAX
            name = ctypes.addressof(self._names) + number * self._name_size
            message.head = _Head(name, self._name_size, ctypes.addressof(vector), 1)
        return messages, vectors
