"""Tests the proxy's TLS connections: certificate checks, and no data loss whichever side closes first."""

import asyncio
import socket
import ssl
import subprocess
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.docker_proxy.__main__ import Proxy
from adapters.docker_proxy.buffered_socket import SecureStream, connect
from adapters.shared.docker.proxy import ProxyError
from adapters.shared.docker.tls import Tls
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS

DATA = bytes(range(256)) * 4096


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, str, str]:
    directory = tmp_path_factory.mktemp("tls")
    key, cert = str(directory / "key.pem"), str(directory / "cert.pem")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost"
    names = ("-addext", "subjectAltName=IP:127.0.0.1")
    subprocess.run((*command.split(), *names, "-keyout", key, "-out", cert), check=True, capture_output=True)
    return cert, cert, key


def run(
    files: tuple[str, str, str],
    version: ssl.TLSVersion,
    test: Callable[[SecureStream, SecureStream], Awaitable[None]],
) -> None:
    async def main() -> None:
        server_sock, client_sock = socket.socketpair()
        server_sock.setblocking(False)
        client_sock.setblocking(False)
        tls = Tls(files, is_verifying=True)
        context = tls.server_context()
        context.maximum_version = version
        server = SecureStream(server_sock, context)
        client = SecureStream(client_sock, tls.client_context(), "127.0.0.1")
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            await asyncio.gather(server.handshake_tls(), client.handshake_tls())
            await test(client, server)
        server.close()
        client.close()

    asyncio.run(main())


async def read_to_eof(stream: SecureStream) -> bytes:
    received = b""
    while data := await stream.receive():
        received += data
    return received


VERSIONS = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])


@VERSIONS
def test_tls_client_can_still_read_after_a_half_close(files: tuple[str, str, str], version: ssl.TLSVersion) -> None:
    async def test(client: SecureStream, server: SecureStream) -> None:
        await server.send(b"first")
        await client.send(b"input")
        await client.end()
        assert await read_to_eof(server) == b"input"
        await server.send(b", second")
        await server.end()
        assert await read_to_eof(client) == b"first, second"

    run(files, version, test)


@VERSIONS
def test_full_duplex_tls_transfer_delivers_the_data_intact(
    files: tuple[str, str, str], version: ssl.TLSVersion
) -> None:
    async def test(client: SecureStream, server: SecureStream) -> None:
        async def send_all(stream: SecureStream) -> None:
            await stream.send(DATA)
            await stream.end()

        _, at_server, _, at_client = await asyncio.gather(
            send_all(client), read_to_eof(server), send_all(server), read_to_eof(client)
        )
        assert at_server == at_client == DATA

    run(files, version, test)


def test_pushed_back_bytes_are_returned_by_the_next_receive(files: tuple[str, str, str]) -> None:
    async def test(client: SecureStream, server: SecureStream) -> None:
        await client.send(b"ab")
        data = await server.receive()
        server.push_back(data[1:])
        assert (data, await server.receive()) == (b"ab", b"b")

    run(files, ssl.TLSVersion.TLSv1_3, test)


def test_server_with_an_untrusted_certificate_is_rejected(files: tuple[str, str, str], tmp_path: Path) -> None:
    async def main() -> None:
        async def serve(connection: socket.socket) -> None:
            stream = SecureStream(connection, Tls(files, is_verifying=False).server_context())
            with pytest.raises(ssl.SSLError):
                await stream.handshake_tls()
            stream.close()

        loop = asyncio.get_running_loop()
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setblocking(False)
        context = ssl.create_default_context()
        with listener:
            connecting = asyncio.ensure_future(connect(f"tcp://127.0.0.1:{listener.getsockname()[1]}", context))
            connection, _ = await loop.sock_accept(listener)
            connection.setblocking(False)
            await serve(connection)
            with pytest.raises(ssl.SSLCertVerificationError):
                await connecting

    asyncio.run(asyncio.wait_for(main(), UNIT_TIMEOUT_S))


def test_error_for_an_invalid_key_or_ca_file_names_the_file(files: tuple[str, str, str], tmp_path: Path) -> None:
    empty = str(tmp_path / "empty.pem")
    Path(empty).touch()
    with pytest.raises(ProxyError, match=r"empty\.pem"):
        Proxy(replace(OPTIONS, tls=(*files[:2], empty)))
    with pytest.raises(ProxyError, match=r"empty\.pem"):
        Proxy(replace(OPTIONS, docker_tls=(empty, "", ""), docker_tls_verify=True))
