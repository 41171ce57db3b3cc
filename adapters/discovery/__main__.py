"""Entry point of the discovery socket's process: `python -m adapters.discovery LOG_LEVEL SETUP`.

`adapters/agent/children/discovery.py` starts it, and sends the containers on standard input. The process outlives the
agent, and serves the last list that it has received. It accepts no client before the first: until then, the kernel
holds them, or the previous process serves them.
"""

import asyncio
import json
import socket
import sys

from adapters.discovery.api import Catalogue
from adapters.discovery.server import Server
from adapters.shared.children.asyncio_service import HelperService, first_of
from adapters.shared.children.control_socket import Setup, connection_of_parent, setup_of
from adapters.shared.children.privileges import become_nobody
from adapters.shared.log import ChildLog
from core.containers.description import ListedContainer

_log = ChildLog("discovery")


async def serve(parent: socket.socket, setup: Setup) -> None:
    """Serve clients until this process must exit. `parent` is the connection to the agent that started it."""
    listeners, catalogue, partial, has_list = setup.inherited(), Catalogue(), bytearray(), asyncio.Event()
    server = Server(catalogue)

    def on_data(data: bytes) -> None:
        partial.extend(data)
        if b"\n" not in data:
            return
        *lines, partial[:] = partial.split(b"\n")
        for is_full_sync, rows, removed in map(json.loads, lines):
            server.publish(
                catalogue.update([ListedContainer(*row) for row in rows], removed, is_full_sync=is_full_sync)
            )
            has_list.set()

    service = HelperService(parent, setup, lambda: listeners, partial.clear, on_data)
    service.report_job_failures(_log.write)
    become_nobody("the discovery socket")
    try:
        await first_of(has_list.wait(), service.leaving.wait())
        if not service.leaving.is_set():
            (listener,) = listeners.values()
            await server.start(listener)
            service.begin()
            await service.leaving.wait()
            await server.close(has_successor=service.has_successor)
    finally:
        service.close()


if __name__ == "__main__":
    _log.set_level(sys.argv[1])
    asyncio.run(serve(connection_of_parent(), setup_of(sys.argv[2])))
