"""Counts visits in PostgreSQL. It starts slowly, and keeps serving for a while after SIGTERM."""

import signal
import socket
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

START_S, DRAIN_S = 2, 4


def query(text: str) -> object:
    connection = psycopg2.connect(host="db", user="shop", dbname="postgres")
    with closing(connection), connection, connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        visits = 0 if self.path == "/health" else query("SELECT nextval('visits')")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{socket.gethostname()} {visits}".encode())


time.sleep(START_S)
query("CREATE SEQUENCE IF NOT EXISTS visits; SELECT 1")
server = ThreadingHTTPServer(("", 8000), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Timer(DRAIN_S, server.shutdown).start())
server.serve_forever()
