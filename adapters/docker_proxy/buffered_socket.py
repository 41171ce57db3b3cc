"""An asyncio socket wrapper with bounded buffering, push-back and optional TLS.

Reads are cancellation-safe, because bytes are taken from the kernel only in the coroutine that returns them. Callers
stop reading while the other side's buffer is full (backpressure), so memory use does not depend on the traffic.
"""

import asyncio
import contextlib
import select
import socket
import ssl

from adapters.shared.http_client import host_and_port

PIECE_SIZE = 256 * 1024
"""The read size, in bytes. Larger reads gain nothing on Unix sockets, whose buffers hold 208 KiB."""
READS_PER_YIELD = 16
"""Reads between yields to the event loop, which a fast connection would otherwise monopolise."""
HANDSHAKE_S = 10.0
"""The TLS handshake timeout. Docker clients and daemons need far less."""


class Stream:
    """A connected socket."""

    def __init__(self, connection: socket.socket) -> None:
        """Take ownership of a non-blocking socket."""
        self._socket = connection
        self._loop = asyncio.get_running_loop()
        self._pushed = b""
        self._reads = 0
        self._is_closed = False

    async def receive(self) -> bytes:
        """Return the next bytes; empty at end of stream. Raises: OSError."""
        if self._pushed:
            data, self._pushed = self._pushed, b""
            return data
        while True:
            await self._yield_periodically()
            try:
                return self._socket.recv(PIECE_SIZE)
            except BlockingIOError:
                await self._wait_ready(reading=True)

    def push_back(self, data: bytes) -> None:
        """Return bytes to the stream, so that the next `receive` reads them again."""
        self._pushed = data + self._pushed

    async def send(self, data: bytes) -> None:
        """Write all of `data`. Raises: OSError."""
        view = memoryview(data)
        while view:
            try:
                view = view[self._socket.send(view) :]
            except BlockingIOError:
                await self._wait_ready(reading=False)

    async def end(self) -> None:
        """Half-close the connection: stop writing, but keep reading."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    @property
    def is_gone(self) -> bool:
        """Whether the other side has fully closed the connection, as opposed to half-closing it.

        Over TCP, this is detected only after data or a keepalive has been sent.
        """
        poller = select.poll()
        poller.register(self._socket, 0)
        return bool(poller.poll(0))

    def close(self) -> None:
        """Close the socket. Pending reads and writes must have been cancelled."""
        self._is_closed = True
        self._socket.close()

    async def _yield_periodically(self) -> None:
        self._reads += 1
        if self._reads % READS_PER_YIELD == 0:
            await asyncio.sleep(0)

    async def _wait_ready(self, *, reading: bool) -> None:
        self._reads = 0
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
        target: str | tuple[str, int] = rest
    else:
        host, port = host_and_port(address)
        candidates = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        connection = socket.socket(candidates[0][0], socket.SOCK_STREAM)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        target = (str(candidates[0][4][0]), port)
    connection.setblocking(False)
    try:
        await loop.sock_connect(connection, target)
    except BaseException:
        connection.close()
        raise
    return connection


class SecureStream(Stream):
    """A TLS connection that supports half-close. Call `handshake_tls` first.

    OpenSSL runs on memory BIOs instead of the socket. On a socket, its shutdown immediately reads for the peer's
    close_notify and discards any application data before it, but `docker run -i` closes its input while the container
    is still writing. With BIOs, received data can be withheld during the shutdown.
    """

    def __init__(self, connection: socket.socket, context: ssl.SSLContext, server: str | None = None) -> None:
        """Take ownership of a non-blocking socket. `server` is the expected host name; None on the server side."""
        super().__init__(connection)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=server is None, server_hostname=server or None
        )
        self._sending = asyncio.Lock()
        """Keeps TLS records in order when several tasks write."""
        self._ready = b""
        """Bytes that were pushed back."""

    async def handshake_tls(self) -> None:
        """Perform the TLS handshake. Raises: OSError."""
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
            # Send the TLS alert.
            with contextlib.suppress(OSError):
                await self._flush()
            raise

    async def receive(self) -> bytes:
        """Return the next bytes; empty at end of stream. Raises: OSError."""
        if self._ready:
            data, self._ready = self._ready, b""
            return data
        chunks: list[bytes] = []
        size = 0
        while size < PIECE_SIZE:
            try:
                # This returns at most one record, and always all of it.
                data = self._tls.read(PIECE_SIZE)
            except ssl.SSLWantReadError:
                if chunks:
                    break
                await self._feed()
                continue
            except ssl.SSLEOFError, ssl.SSLZeroReturnError:
                break
            if not data:
                break
            chunks.append(data)
            size += len(data)
        return b"".join(chunks)

    def push_back(self, data: bytes) -> None:
        """Return bytes to the stream, so that the next `receive` reads them again."""
        self._ready = data + self._ready

    async def send(self, data: bytes) -> None:
        """Write all of `data`. Raises: OSError."""
        view = memoryview(data)
        while view:
            async with self._sending:
                view = view[self._tls.write(view[:PIECE_SIZE]) :]
                await super().send(self._outgoing.read())

    async def end(self) -> None:
        """Half-close the connection: stop writing, but keep reading."""
        held = self._incoming.read()
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        with contextlib.suppress(ssl.SSLError):
            # This fails after EOF, when nothing more can be read anyway.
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
    """Connect to `unix://PATH` or `tcp://HOST:PORT`, the latter with TLS if there is a `context`. Raises: OSError."""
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
