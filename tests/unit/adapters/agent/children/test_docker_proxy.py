"""Tests the listeners and the shims that the agent prepares for the Docker proxy."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

from tests.unit.adapters.agent.children.docker_launch import LIMIT_S, Launch


def test_new_proxy_takes_over_the_port_when_the_listen_address_changes(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        port = sock.getsockname()[1]

    async def scenario() -> None:
        async with asyncio.timeout(LIMIT_S):
            for host in ("localhost", "127.0.0.1"):
                launch = Launch(tmp_path, "--proxy", "--plugin=false", "-H", f"tcp://{host}:{port}")
                assert await launch.start() == "ok"
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.close()
                await launch.close(is_final=host == "127.0.0.1")

    asyncio.run(scenario())
