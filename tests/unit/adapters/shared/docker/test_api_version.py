"""Tests which API version a request to Docker names."""

import asyncio
import socket
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.shared.docker.api_version import exchange_with_docker
from adapters.shared.docker.client import Docker
from tests.support.timeouts import UNIT_TIMEOUT_S

PINGS = {
    b"200 OK\r\nApi-Version: 1.41": "/v1.41/info",
    b"500 Internal Server Error\r\napi-version: 1.52": "/v1.52/info",
    b"403 Forbidden": "/info",
    b"200 OK\r\nApi-Version: 1.41/../exec": "/info",
}
"""Consecutive responses to the ping, each with the path of the request that follows."""


def blocking_client(address: str) -> None:
    for _ in PINGS:
        exchange_with_docker(address, "GET", "/info", timeout_s=UNIT_TIMEOUT_S)


def asynchronous_client(address: str) -> None:
    async def ask() -> None:
        docker = Docker(address, timeout_s=UNIT_TIMEOUT_S)
        for _ in PINGS:
            await docker.info()

    asyncio.run(ask())


@pytest.mark.parametrize("client", [blocking_client, asynchronous_client])
def test_each_request_names_the_version_that_was_just_offered(tmp_path: Path, client: Callable[[str], None]) -> None:
    paths = []

    def serve() -> None:
        for ping in PINGS:
            for head in (ping, b"200 OK"):
                with listener.accept()[0] as connection:
                    paths.append(connection.recv(65_536).split()[1].decode())
                    connection.sendall(b"HTTP/1.0 " + head + b"\r\n\r\n{}")

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "d"))
        listener.listen()
        listener.settimeout(UNIT_TIMEOUT_S)
        threading.Thread(target=serve, daemon=True).start()
        client(f"unix://{tmp_path}/d")
    assert paths == [path for versioned in PINGS.values() for path in ("/_ping", versioned)]
