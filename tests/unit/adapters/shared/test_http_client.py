"""Tests the HTTP client that is used for the agent and the Docker daemon: request encoding and response parsing."""

import asyncio
import socket
import threading
import time
from pathlib import Path

import pytest

from adapters.shared import http_client, http_message
from adapters.shared.http_client import RequestError, exchange, exchange_async, lines

OK = b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nhi"


def send_request(directory: Path, response: bytes, *request: object, follow: bool = False) -> tuple[object, bytes]:
    """Send a request to a server that sends this response; return the parsed response and the raw request."""
    path, received = directory / "socket", bytearray()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.extend(await reader.readuntil(b"\r\n\r\n"))
        writer.write(response)
        writer.close()

    async def main() -> object:
        async with await asyncio.start_unix_server(serve, path), asyncio.timeout(10):
            if follow:
                return [line async for line in lines(f"unix://{path}", "/events")]
            return await exchange_async(f"unix://{path}", *request)  # type: ignore[arg-type]

    return asyncio.run(main()), bytes(received)


def test_request_path_is_percent_encoded_to_prevent_header_injection(tmp_path: Path) -> None:
    result, received = send_request(tmp_path, OK, "POST", "/ip/c/10.2.0.0/16 HTTP/1.1\r\nX: ü")
    assert result == (200, b"hi")
    first, *fields = received.decode("ascii").splitlines()
    assert first == "POST /ip/c/10.2.0.0/16%20HTTP/1.1%0D%0AX:%20%C3%BC HTTP/1.0"
    assert fields == ["Host: weave", "Content-Length: 0", ""]


def test_file_is_uploaded_unmodified_with_its_content_length(tmp_path: Path) -> None:
    (tmp_path / "image.tar").write_bytes(b"layers")

    async def main() -> bytes:
        received = asyncio.get_running_loop().create_future()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"Content-Length: 6\r\n\r\n")
            received.set_result(await reader.readexactly(6))
            writer.write(OK)
            writer.close()

        async with await asyncio.start_unix_server(serve, tmp_path / "socket"), asyncio.timeout(10):
            with (tmp_path / "image.tar").open("rb") as file:
                args = (f"unix://{tmp_path}/socket", "POST", "/images/load", file, "application/x-tar")
                assert await asyncio.to_thread(exchange, *args) == (200, b"hi")
            return bytes(await received)

    assert asyncio.run(main()) == b"layers"


def test_streaming_response_is_read_line_by_line_and_errors_are_raised(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    head = b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n"
    assert send_request(tmp_path, head + b"{}\n[]\n", follow=True)[0] == [b"{}\n", b"[]\n"]
    with pytest.raises(RequestError, match="no such filter") as caught:
        send_request(tmp_path, b"HTTP/1.0 400 Bad Request\r\nContent-Length: 14\r\n\r\nno such filter", follow=True)
    assert caught.value.status == 400
    with pytest.raises(ConnectionError, match="no response"):
        send_request(tmp_path, b"", follow=True)
    monkeypatch.setattr(http_client, "LINE_SIZE_MAX", 64)
    with pytest.raises(ConnectionError, match="more than 64 bytes"):
        send_request(tmp_path, head + b"x" * 500, follow=True)


def test_response_over_the_size_limit_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_message, "ANSWER_SIZE_MAX", 64)
    with pytest.raises(ConnectionError, match="more than 64 bytes"):
        send_request(tmp_path, b"HTTP/1.0 200 OK\r\n\r\n" + b"x" * 500, "GET", "/containers/json")


def test_client_waits_while_the_servers_listen_backlog_is_full(tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as earlier:
        listener.bind(path)
        listener.listen(0)
        # This connection fills the listen backlog.
        earlier.connect(path)

        def serve() -> None:
            time.sleep(0.1)
            listener.accept()[0].close()
            with listener.accept()[0] as client:
                client.recv(4096)
                client.sendall(b"HTTP/1.0 200 OK\r\n\r\nhere")

        server = threading.Thread(target=serve, daemon=True)
        server.start()
        assert exchange(f"unix://{path}", "GET", "/") == (200, b"here")
        server.join()
