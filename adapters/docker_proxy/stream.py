"""One connection, read and written in large pieces without any buffer that grows, with TLS or without.

A read that is cancelled loses nothing: bytes are taken from the kernel only in the coroutine that returns them. What
was read and not wanted is pushed back. Who cannot write does not read: memory stays flat whatever passes.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import ssl

from adapters.shared.http_client import host_and_port

PIECE_SIZE = 256 * 1024
"""Bytes read at once; larger ones gain nothing over unix sockets, whose own buffers hold 208 KiB."""
TURNS = 16
"""Pieces after which others get their turn; a fast pair of sockets would keep the loop for itself."""
HANDSHAKE_S = 10.0
"""For both sides' greetings; who takes longer is none of Docker's."""


class Stream:
    """A connected socket."""

    def __init__(self, connection: socket.socket) -> None:
        """Take over a socket that does not block."""
        self._socket = connection
        self._loop = asyncio.get_running_loop()
        self._pushed = b""
        self._turn = 0
        self._is_closed = False

    async def receive(self) -> bytes:
        """Return some bytes; none when the other side writes no more. Raises: OSError."""
        if self._pushed:
            data, self._pushed = self._pushed, b""
            return data
        while True:
            await self._give_way()
            try:
                return self._socket.recv(PIECE_SIZE)
            except BlockingIOError:
                await self._until(reading=True)

    def push_back(self, data: bytes) -> None:
        """Have bytes read again."""
        self._pushed = data + self._pushed

    async def send(self, data: bytes) -> None:
        """Write all. Raises: OSError."""
        view = memoryview(data)
        while view:
            try:
                view = view[self._socket.send(view) :]
            except BlockingIOError:
                await self._until(reading=False)

    async def end(self) -> None:
        """Say that nothing more will be written; reading goes on."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    @property
    def is_gone(self) -> bool:
        """Say whether the other side has closed the connection, not only its own half of it.

        Over TCP that shows when something is sent, be it a keepalive.
        """
        poller = select.poll()
        poller.register(self._socket, 0)
        return bool(poller.poll(0))

    def close(self) -> None:
        """Let go; whoever waits must have been cancelled before."""
        self._is_closed = True
        self._socket.close()

    async def _give_way(self) -> None:
        self._turn += 1
        if self._turn % TURNS == 0:
            await asyncio.sleep(0)

    async def _until(self, *, reading: bool) -> None:
        self._turn = 0
        ready = self._loop.create_future()
        fd = self._socket.fileno()
        if fd < 0:
            raise ConnectionAbortedError("closed")
        add = self._loop.add_reader if reading else self._loop.add_writer
        remove = self._loop.remove_reader if reading else self._loop.remove_writer
        add(fd, _wake, ready)
        try:
            await ready
        finally:
            if not self._is_closed:
                remove(fd)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)


async def connected(address: str) -> socket.socket:
    """Return a connection to `unix://PATH` or `tcp://HOST:PORT`. Raises: OSError."""
    loop = asyncio.get_running_loop()
    kind, _, rest = address.partition("://")
    if kind == "unix":
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        where: str | tuple[str, int] = rest
    else:
        host, port = host_and_port(address)
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        connection = socket.socket(found[0][0], socket.SOCK_STREAM)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        where = (found[0][4][0], port)
    connection.setblocking(False)
    try:
        await loop.sock_connect(connection, where)
    except BaseException:
        connection.close()
        raise
    return connection


class SecureStream(Stream):
    """A connected socket with TLS on it; `handshake_tls` comes first. Its halves end one by one, as without TLS.

    OpenSSL works on buffers here, not on the socket. On a socket, its end of writing looks for the other side's answer
    at once, and throws away everything that was on its way before that; `docker run -i` ends its input while the
    container still writes. Here there is nothing to look at: what has come is held back for that moment.
    """

    def __init__(self, connection: socket.socket, context: ssl.SSLContext, server: str | None = None) -> None:
        """Take over a socket that does not block; `server` is whom a client means to talk to, None for a server."""
        super().__init__(connection)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=server is None, server_hostname=server or None
        )
        self._sending = asyncio.Lock()
        """Held while encrypted bytes are written: they have an order."""
        self._ready = b""
        """Bytes that were pushed back."""

    async def handshake_tls(self) -> None:
        """Begin. Raises: OSError."""
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                while True:
                    try:
                        self._tls.do_handshake()
                        break
                    except ssl.SSLWantReadError:
                        await self._flush()
                        await self._feed()
                await self._flush()
        except TimeoutError as error:
            raise TimeoutError(f"no TLS handshake within {HANDSHAKE_S:g} s") from error
        except ssl.SSLError:
            # The other side is told what is wrong.
            with contextlib.suppress(OSError):
                await self._flush()
            raise

    async def receive(self) -> bytes:
        """Return some bytes; none when the other side writes no more. Raises: OSError."""
        if self._ready:
            data, self._ready = self._ready, b""
            return data
        found: list[bytes] = []
        size = 0
        while size < PIECE_SIZE:
            try:
                # One record at most, and always the whole of it.
                data = self._tls.read(PIECE_SIZE)
            except ssl.SSLWantReadError:
                if found:
                    break
                await self._feed()
                continue
            except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
                break
            if not data:
                break
            found.append(data)
            size += len(data)
        return b"".join(found)

    def push_back(self, data: bytes) -> None:
        """Have bytes read again."""
        self._ready = data + self._ready

    async def send(self, data: bytes) -> None:
        """Write all. Raises: OSError."""
        view = memoryview(data)
        while view:
            async with self._sending:
                view = view[self._tls.write(view[:PIECE_SIZE]) :]
                await super().send(self._outgoing.read())

    async def end(self) -> None:
        """Say that nothing more will be written; reading goes on."""
        held = self._incoming.read()
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        with contextlib.suppress(ssl.SSLError):
            # Refused behind the other side's end, when nothing more can be read anyway.
            self._incoming.write(held)
        with contextlib.suppress(OSError):
            await self._flush()

    async def _flush(self) -> None:
        async with self._sending:
            await super().send(self._outgoing.read())

    async def _feed(self) -> None:
        data = await super().receive()
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()


async def connect(address: str, context: ssl.SSLContext | None) -> Stream:
    """Return a connection to `unix://PATH` or `tcp://HOST:PORT`, the latter with TLS if told how. Raises: OSError."""
    connection = await connected(address)
    if context is None or not address.startswith("tcp://"):
        return Stream(connection)
    stream = SecureStream(connection, context, host_and_port(address)[0])
    try:
        await stream.handshake_tls()
    except BaseException:
        stream.close()
        raise
    return stream
