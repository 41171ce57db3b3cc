"""`make play`: starts the three hosts of the demo, leaves them running, and prints commands to try.

The web UI is served inside host A, where this machine's browser cannot reach it. A process in A therefore relays a
socket on this machine's loopback to it, and exits with the lab.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import subprocess
import sys

from adapters.command.lab.file import LabError, load, renamed
from adapters.command.lab.hosts import Lab
from demo.checks import LAB_FILE, agent_of

PAGE = ("127.0.0.1", 6784)
WHAT_TO_TRY = """
Three hosts are running in a line: A – B – C. A and C have no direct link, so B relays their traffic,
and the web UI lists their attempts to connect to each other under "Failed connections".

Web UI of host A: http://127.0.0.1:{port}/
From another machine: ssh -L {port}:127.0.0.1:{port} THIS-MACHINE

  . .venv/bin/activate; export WEAVE_LAB=play
  weave lab exec A.a1 -- ping -c 60 c1 &    # from a container on A to one on C, through B
  kill -9 {pid:<10}                        # kill B's agent: the pings continue
  weave lab launch B                        # start it again
  weave lab cut B C                         # now the pings stop, and the web UI shows why
  weave lab heal B C
  weave lab down                            # remove everything"""


def main() -> int:
    """Start the lab and the relay; return the exit status."""
    file, text = load(LAB_FILE)
    lab = Lab(renamed(file, "play"), text=text)
    try:
        lab.up()
    except LabError as error:
        print(f"play: {error}".replace("'weave ", "'.venv/bin/weave "), file=sys.stderr)
        return 1
    with socket.create_server(("127.0.0.1", 0)) as listener:
        relay = lab.command("A", sys.executable, "-m", "demo.play", "relay")
        nowhere = subprocess.DEVNULL
        subprocess.Popen(relay, stdin=listener, stdout=nowhere, stderr=nowhere, start_new_session=True)
        print(WHAT_TO_TRY.format(port=listener.getsockname()[1], pid=agent_of(lab, "B")))
    return 0


async def _relay() -> None:
    """Accept connections on the listening socket passed as standard input, and forward them to the web UI."""
    server = await asyncio.start_server(_serve, sock=socket.socket(fileno=0))
    await server.serve_forever()


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # While A's agent is down, the browser sees a closed connection and retries.
    with contextlib.closing(writer), contextlib.suppress(OSError):
        from_page, to_page = await asyncio.open_connection(*PAGE)
        await asyncio.gather(_copy(reader, to_page), _copy(from_page, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer):
        while data := await reader.read(65_536):
            writer.write(data)
            await writer.drain()


if __name__ == "__main__":
    sys.exit(asyncio.run(_relay()) if sys.argv[1:] == ["relay"] else main())
