"""A name server on port 53 that loses, delays, refuses or truncates as its script says."""

import asyncio
import socket
import struct
from dataclasses import dataclass

SO_RCVBUFFORCE, BUFFER_SIZE = 33, 8 << 20
BACKLOG = 4_096
UDP_SIZE = 512
NXDOMAIN, TRUNCATED = 0x0003, 0x0200


@dataclass(frozen=True, slots=True)
class Script:
    """The behaviour of one server."""

    zones: tuple[str, ...] = ()
    """Every name in these has IPv4 addresses, and no other name exists."""
    addresses: int = 1
    delay_s: float = 0
    loses: str | None = None
    """Queries for names that contain this text get no response."""
    flags: int | None = None
    """Every response is empty, and has these flags and this response code."""
    is_listening: bool = True

    def response(self, query: bytes, *, is_tcp: bool) -> bytes:
        """Return the response to a query; empty if it is lost."""
        question = query[12 : query.index(0, 12) + 5]
        name = "".join(chr(byte) if byte > ord(" ") else "." for byte in question[1:-5])
        if self.loses is not None and self.loses in name:
            return b""
        exists = name.endswith(self.zones)
        flags = self.flags or 0x8180 | (0 if exists else NXDOMAIN)
        count = self.addresses if exists and question.endswith(b"\0\1\0\1") else 0
        records = b"".join(bytes.fromhex(f"c00c 0001 0001 0000003c 0004 c00002{at:02x}") for at in range(count))
        if not is_tcp and len(query) + len(records) > UDP_SIZE:
            flags, count, records = flags | TRUNCATED, 0, b""
        return query[:2] + struct.pack("!5H", flags, 1, count, 0, 0) + question + records


async def serve(address: str, script: Script) -> None:
    """Start serving in the running event loop."""
    loop = asyncio.get_running_loop()

    def on_datagram() -> None:
        query, client = udp.recvfrom(UDP_SIZE)
        if response := script.response(query, is_tcp=False):
            loop.call_later(script.delay_s, udp.sendto, response, client)

    async def on_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                query = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
                if response := script.response(query, is_tcp=True):
                    await asyncio.sleep(script.delay_s)
                    writer.write(len(response).to_bytes(2) + response)
        except asyncio.IncompleteReadError, ConnectionError:
            writer.close()

    if script.is_listening:
        udp = socket.socket(type=socket.SOCK_DGRAM)
        udp.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_SIZE)
        udp.bind((address, 53))
        loop.add_reader(udp, on_datagram)
        await asyncio.start_server(on_connection, address, 53, backlog=BACKLOG)
