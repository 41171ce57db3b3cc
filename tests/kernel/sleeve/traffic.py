"""Sends pings and bulk transfers between hosts that run the userspace forwarding process (sleeve)."""

import hashlib
import random
import re
import signal
import socket
import subprocess
import threading
import time

from tests.kernel.sleeve.worker_world import SleeveHost

INTERVAL_S = "0.005"


class Pings:
    """Sends 200 pings per second from the first host to the second during the block."""

    def __init__(self, host: SleeveHost) -> None:
        self._host = host
        self.output = ""

    def __enter__(self) -> Pings:
        command = ("ip", "netns", "exec", self._host.name, "ping", "-q", "-i", INTERVAL_S, "-s", "1300", "10.9.0.2")
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        time.sleep(0.3)
        return self

    def __exit__(self, *_: object) -> None:
        time.sleep(0.5)
        self._process.send_signal(signal.SIGINT)
        self.output = self._process.communicate()[0]

    @property
    def lost(self) -> int:
        sent, received = map(int, re.findall(r"(\d+) (?:packets transmitted|received)", self.output))
        assert sent > 100
        # The last reply may still be in flight when ping exits.
        return max(0, sent - received - 1)


def ping(host: SleeveHost, *options: str, count: int = 3) -> str:
    return host.sh("ping", f"-c{count}", "-i0.2", "-W1", "-q", *options, f"10.9.0.{3 - host.number}").stdout


def transfer(source: SleeveHost, target: SleeveHost, size: int) -> bool:
    """Send `size` bytes over TCP, and return whether they arrive intact."""

    def listen() -> socket.socket:
        sock = socket.create_server((f"10.9.0.{target.number}", 7000))
        sock.settimeout(20)
        return sock

    listener = target.run(listen)
    data = random.Random(1).randbytes(1 << 20)
    digest = hashlib.sha256()

    def receive() -> None:
        connection, _ = listener.accept()
        connection.settimeout(20)
        while part := connection.recv(1 << 20):
            digest.update(part)
        connection.close()

    receiver = threading.Thread(target=receive)
    receiver.start()
    sender = source.run(lambda: socket.create_connection((f"10.9.0.{target.number}", 7000), 20))
    expected = hashlib.sha256()
    for _ in range(size >> 20):
        sender.sendall(data)
        expected.update(data)
    sender.close()
    receiver.join(30)
    listener.close()
    return digest.digest() == expected.digest()
