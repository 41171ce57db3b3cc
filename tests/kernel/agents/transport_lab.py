"""Test networks of real agents, with helpers to block and capture packets and to read the selected transport."""

import itertools
import os
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import psutil

from adapters.tools.lab.hosts import Lab
from tests.support.labs import HostTable, consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

NUMBERS = itertools.count()
"""Makes lab names unique, because several labs are up at once."""
BULK_PORT = 7000
SINK = """
import socket, sys
listener = socket.create_server(("", int(sys.argv[1])))
taken, size = listener.accept()[0], 0
while part := taken.recv(1 << 20):
    size += len(part)
print(size)
"""
SOURCE = """
import socket, sys, time
sender, data, size = socket.create_connection((sys.argv[1], int(sys.argv[2])), 30), bytes(1 << 20), 0
until = time.monotonic() + float(sys.argv[3])
while time.monotonic() < until:
    sender.sendall(data)
    size += len(data)
sender.close()
print(size)
"""


def lab_text(hosts: Sequence[str] | Mapping[str, HostTable], *launch: str, populated: str = "ABC") -> str:
    """Return a line of hosts. Each host in `populated` has a container, named as the host in lower case."""
    attached = [f"{host}.{host.lower()}" for host in populated]
    return lab_file(f"wnp{os.getpid()}x{next(NUMBERS)}", hosts, launch=launch, attached=attached)


def pair(launch: str = "", **tables: HostTable) -> str:
    return lab_text({"A": {}, "B": {}, **tables}, *consensus(2), *launch.split(), populated="AB")


@contextmanager
def running_lab(text: str) -> Iterator[Lab]:
    with quiet_lab(text) as lab:
        yield lab


def connection_line(lab: Lab, host: str, peer: str) -> str:
    """Return a host's line in `weave status connections` for a peer, or "" if there is none."""
    output = lab.run(host, "weave", "status", "connections", timeout_s=TIMEOUT_S).stdout
    return next((line for line in output.splitlines() if f"({peer})" in line), "")


def transport(lab: Lab, host: str, peer: str) -> str:
    match = re.search(r"established (?:un)?encrypted\s+(\w+) ", connection_line(lab, host, peer))
    return match[1] if match else ""


def address(lab: Lab, host: str, container: str) -> str:
    output = lab.run(f"{host}.{container}", "ip", "-4", "-o", "addr", "show", "dev", "ethwe").stdout
    return output.split("inet ")[1].split("/")[0]


def ping(lab: Lab, location: str, target: str, *options: str) -> str:
    return lab.run(location, "ping", "-c", "3", "-i", "0.2", "-W", "2", *options, target, timeout_s=TIMEOUT_S).stdout


def reaches(lab: Lab, location: str, target: str, *options: str) -> bool:
    return " 0% packet loss" in ping(lab, location, target, *options)


def nft(lab: Lab, host: str, *lines: str) -> None:
    for line in lines:
        result = lab.run(host, "nft", line)
        assert result.returncode == 0, result.stderr


@contextmanager
def rule(lab: Lab, host: str, text: str, family: str = "ip") -> Iterator[None]:
    """Add an nftables input rule on a host for the duration of the block."""
    nft(lab, host, f"add table {family} test", f"add chain {family} test in {{ type filter hook input priority -10; }}")
    nft(lab, host, f"add rule {family} test in {text}")
    try:
        yield
    finally:
        nft(lab, host, f"delete table {family} test")


class Capture:
    """A tcpdump capture on a device."""

    def __init__(self, lab: Lab, host: str, device: str) -> None:
        argv = ("tcpdump", "--immediate-mode", "-U", "-w", "-", "-i", device)
        self._process = subprocess.Popen(lab.command(host, *argv), stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert self._process.stderr is not None
        while b"listening on" not in self._process.stderr.readline():
            assert self._process.poll() is None, "tcpdump has exited"

    def end(self) -> bytes:
        # On SIGTERM, tcpdump discards the packets that it has not read yet. It sleeps only when it has read all.
        tcpdump = psutil.Process(self._process.pid)
        eventually(lambda: tcpdump.status() == psutil.STATUS_SLEEPING, "an idle tcpdump")
        self._process.terminate()
        return self._process.communicate(timeout=TIMEOUT_S)[0]


def packets(capture: bytes, expression: str) -> int:
    argv = ("tcpdump", "-nn", "-r", "-", expression)
    result = subprocess.run(argv, input=capture, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=True)
    return len(result.stdout.splitlines())


def wait_for_transport(lab: Lab, wanted: str, one: str = "A", other: str = "B") -> None:
    eventually(lambda: transport(lab, one, other) == transport(lab, other, one) == wanted, f"the transport {wanted}")


def output_of(process: subprocess.Popen[str]) -> str:
    return process.communicate(timeout=TIMEOUT_S)[0]
