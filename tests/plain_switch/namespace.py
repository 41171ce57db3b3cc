"""A network namespace that this process holds by a descriptor, so that it cannot outlive the test."""

import os
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from datapath.netlink import interfaces
from tests.support.timeouts import TIMEOUT_S

CURRENT = "/proc/thread-self/ns/net"


class Namespace:
    """Runs commands and opens sockets in one namespace, on the calling thread."""

    def __init__(self, name: str, path: str = "") -> None:
        """Open the namespace at a path, or create one."""
        self.name = name
        with _returning():
            if not path:
                os.unshare(os.CLONE_NEWNET)
            self._fd = os.open(path or CURRENT, os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._fd}"
        """What `ip` accepts after `netns`."""

    def close(self) -> None:
        os.close(self._fd)

    @contextmanager
    def entered(self) -> Iterator[None]:
        with _returning():
            os.setns(self._fd, os.CLONE_NEWNET)
            yield

    def run(self, *args: str, text: str = "") -> str:
        """Run a command that must succeed, with `text` as its input, and return its output."""
        with self.entered():
            result = subprocess.run(args, input=text, text=True, capture_output=True, timeout=TIMEOUT_S, check=False)
        assert result.returncode == 0, f"{self.name}: {' '.join(args)}: {result.stderr}"
        return result.stdout

    def succeeds(self, *args: str) -> bool:
        with self.entered():
            return subprocess.run(args, capture_output=True, timeout=TIMEOUT_S, check=False).returncode == 0

    def ip(self, *commands: str) -> str:
        return self.run("ip", "-details", "-batch", "-", text="".join(f"{command}\n" for command in commands))

    def nft(self, text: str) -> None:
        self.run("nft", "-f", "-", text=text)

    def sysctl(self, values: Mapping[str, object]) -> None:
        """Set parameters, by their paths below `/proc/sys/net`."""
        with self.entered():
            for key, value in values.items():
                Path("/proc/sys/net", key).write_text(f"{value}\n")

    def socket(self, family: int, kind: int, protocol: int = 0) -> socket.socket:
        """Return a non-blocking socket."""
        with self.entered():
            return socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)

    def index_of(self, device: str) -> int:
        with self.entered():
            return socket.if_nametoindex(device)

    def link(self, device: str) -> interfaces.Interface:
        """Read a link, which makes the kernel handle a change of its carrier at once, instead of within a second."""
        with self.entered():
            link = interfaces.find(device)
        assert link is not None, f"{self.name} has no interface {device}"
        return link

    def mtu_of(self, device: str) -> int:
        return self.link(device).mtu


@contextmanager
def _returning() -> Iterator[None]:
    """Return the thread to its present namespace afterwards."""
    own = os.open(CURRENT, os.O_RDONLY)
    try:
        yield
    finally:
        os.setns(own, os.CLONE_NEWNET)
        os.close(own)
