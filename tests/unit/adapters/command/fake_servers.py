"""A host for commands that run in the test's process: its directories, and HTTP servers for the agent and Docker."""

import json
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote_plus


class Refusal(NamedTuple):
    status: int
    text: str


class FakeServer:
    """An HTTP server with prepared responses. Other GET requests get 404, and other changes succeed."""

    def __init__(self) -> None:
        self.responses: dict[str, Any] = {}
        """By `METHOD /path`, with or without the query: a text, a `Refusal`, or a value to send as JSON."""
        self.changes: list[str] = []
        """Each request other than GET, as `METHOD /path?query BODY` without percent-encoding."""

    def respond(self, method: str, target: str, body: str) -> tuple[int, str]:
        if method != "GET":
            self.changes.append(unquote_plus(f"{method} {target} {body}").strip())
        default = Refusal(404, "not found") if method == "GET" else ""
        for_path = self.responses.get(f"{method} {target.partition('?')[0]}", default)
        response = self.responses.get(f"{method} {target}", for_path)
        if isinstance(response, Refusal):
            return response
        return 200, response if isinstance(response, str) else json.dumps(response)


@dataclass(frozen=True)
class FakeHost:
    """The value of the fixture `fake_host`."""

    runtime: Path
    data: Path
    agent: FakeServer
    docker: FakeServer


@contextmanager
def listening(path: Path) -> Iterator[FakeServer]:
    """Run a server on a Unix socket."""
    fake = FakeServer()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            status, text = fake.respond(self.command, self.path, body)
            self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(text.encode())}\r\n\r\n{text}".encode())

        do_POST = do_PUT = do_DELETE = do_GET

    path.parent.mkdir(parents=True, exist_ok=True)
    with socketserver.UnixStreamServer(str(path), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield fake
        finally:
            server.shutdown()
            thread.join()
