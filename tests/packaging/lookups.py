"""Sends a stream of DNS queries without retries, to show that an upgrade loses none."""

import socket
import threading
from collections import Counter

from dnslib import RCODE, DNSRecord

from datapath.netns import run_in

INTERVAL_S = 0.02
TIMEOUT_S = 5.0
"""The default of the C library's resolver."""


class Lookups:
    """A stream of queries for one name, which runs from `begin` until `end`."""

    def __init__(self, namespace: str, server: str, name: str) -> None:
        self._namespace, self._server, self._name = namespace, server, name
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.outcomes = Counter[str]()
        """How often each list of addresses, response code or error was the result."""

    def begin(self) -> None:
        self._thread.start()

    def end(self) -> None:
        """Stop sending, and wait for the last response."""
        assert self._thread.is_alive(), "the queries have ended early"
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stopped.wait(INTERVAL_S):
            self.outcomes[self._query()] += 1

    def _query(self) -> str:
        with run_in(self._namespace, lambda: socket.socket(type=socket.SOCK_DGRAM)) as sock:
            sock.settimeout(TIMEOUT_S)
            try:
                sock.connect((self._server, 53))
                sock.send(DNSRecord.question(self._name).pack())
                response = DNSRecord.parse(sock.recv(4096))
            except OSError as error:
                return str(error)
        return " ".join(str(record.rdata) for record in response.rr) or RCODE[response.header.rcode]
