"""An HTTP server on a Unix socket with fixed responses. It stands in for an agent, Docker or Weave Net's router."""

import contextlib
import json
import threading
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import UnixStreamServer


@contextlib.contextmanager
def canned_server(path: Path, responses: Mapping[str, object]) -> Iterator[list[str]]:
    """Serve `responses` by path without the query, and yield the requests so far, as `METHOD TARGET`.

    A text is sent as it is, a number as the status of an error, and anything else as JSON. Other paths get 404.
    """
    requests = list[str]()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(f"{self.command} {self.path}")
            response = responses.get(self.path.partition("?")[0], 404)
            status, content = (response, "canned error") if isinstance(response, int) else (200, response)
            body = (content if isinstance(content, str) else json.dumps(content)).encode()
            self.wfile.write(
                b"HTTP/1.1 %d -\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)
            )

        do_PUT = do_DELETE = do_GET

    with UnixStreamServer(str(path), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield requests
        finally:
            server.shutdown()
            thread.join()
