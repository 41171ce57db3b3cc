"""Forwards a TCP port on this machine's loopback to a lab host, which has no route to this machine.

A process in the host's network namespace inherits the listening socket. It is therefore unaffected by cuts, and is
killed with the host's other processes.
"""

import asyncio
import contextlib
import socket
import subprocess
import sys

from adapters.tools.lab.file import LabError
from adapters.tools.lab.kernel import Namespace

LOOPBACK = "127.0.0.1"
CHUNK_BYTES = 65_536


def forward(host: Namespace, port: int, local_port: int = 0) -> int:
    """Start forwarding in the background, and return the local port; 0 selects a free one. Raises: LabError."""
    try:
        listener = socket.create_server((LOOPBACK, local_port))
    except OSError as error:
        raise LabError(f"cannot listen on port {local_port}: {error.strerror}; choose another") from error
    with listener:
        args = ("nsenter", f"--net={host.path}", sys.executable, "-P", "-m", __name__, str(port))
        nowhere = subprocess.DEVNULL
        subprocess.Popen(args, stdin=listener.fileno(), stdout=nowhere, stderr=nowhere, start_new_session=True)
        return int(listener.getsockname()[1])


async def _relay(port: int) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # If the server is down or fails, the client sees a closed connection.
        with contextlib.closing(writer), contextlib.suppress(OSError):
            from_server, to_server = await asyncio.open_connection(LOOPBACK, port)
            with contextlib.closing(to_server):
                await asyncio.gather(_copy(reader, to_server), _copy(from_server, writer))

    server = await asyncio.start_server(serve, sock=socket.socket(fileno=0))
    await server.serve_forever()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


if __name__ == "__main__":
    asyncio.run(_relay(int(sys.argv[1])))
