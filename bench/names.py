"""Benchmarks the DNS server with dnsperf: queries per second, latency, CPU time and memory.

    python -m bench.names

The server holds 10,000 names, and receives 100 updates per second during the test. If Knot DNS is installed, a second
test compares the two servers. dnsperf runs on the same machine and needs more CPU than the server, so the results are
too low unless two cores are free.
"""

import math
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from adapters.agent.dns.process import encode_effect
from adapters.dns_server.wire import A, name_bytes
from adapters.shared.dns.control import send_sockets
from adapters.shared.dns.sockets import open_sockets, socket_names
from adapters.shared.options.dns import ServerOptions
from bench.figures import cpu_seconds, resident_mb
from bench.size import sized
from core.dns.answer_types import HostAnswer, NameAnswers
from core.effects import ServeNames
from core.types import address_of

NAMES = 10_000
CHANGES_PER_S = 100
SECONDS = sized(10, smallest=2)
CLIENTS = 20
PROBES = 1_000
RATE_TARGET = 30_000
"""In queries per second. Latency is measured at half this rate."""
START_S = 30.0
HOST = "127.0.0.1"
FEW, ROUNDS, ROUND_S = 1_000, 3, 3
"""The number of names, the number of rounds, and the duration of a round in the comparison with Knot."""
KNOT = """
server:
    listen: 127.0.0.1@{port}
    udp-workers: 1
    rundir: {directory}
database:
    storage: {directory}
template:
  - id: default
    storage: {directory}
    file: "%s.zone"
zone:
  - domain: weave.local
"""


@dataclass(frozen=True, slots=True)
class Server:
    """A running DNS server."""

    port: int
    """UDP and TCP."""
    pid: int
    """The server's process ID."""
    control: socket.socket
    """The socket on which it receives DNS records."""


def main() -> int:
    """Run the benchmark and print the results. Return the exit status."""
    print("\n".join(names_lines(names_figures())))
    return 0


def names_figures() -> dict[str, float]:
    """Return the query rate, the CPU time per query, the latency at half the target rate, and the memory usage."""
    with _server() as server, tempfile.TemporaryDirectory() as directory:
        empty_mb = resident_mb(server.pid)
        _send_names(server, tuple(_name(number, 0) for number in range(NAMES)), is_full_sync=True)
        _wait_for(server, f"host{NAMES - 1}.weave.local.")
        full_mb = resident_mb(server.pid)
        file = Path(directory) / "queries"
        lines = (f"host{number * 37 % NAMES}.weave.local {kind}\n" for number in range(2_000) for kind in ("A", "AAAA"))
        file.write_text("".join(lines))
        with _changes(server):
            before = cpu_seconds(server.pid)
            output = _dnsperf(server, file)
            count = int(_extract(r"Queries completed:\s+(\d+)", output))
            lost = float(_extract(r"Queries lost:\s+(\d+)", output))
            cpu_us = (cpu_seconds(server.pid) - before) / count * 1e6
            rate = float(_extract(r"Queries per second:\s+([\d.]+)", output))
            load = threading.Thread(target=_dnsperf, args=(server, file, "-Q", str(RATE_TARGET // 2)))
            load.start()
            spans = sorted(_spans(server))
            load.join()
        beside = _beside_knot(Path(directory)) if shutil.which("knotd") else {}
    return {
        **beside,
        "names_queries_per_s": rate,
        "names_query_cpu_us": cpu_us,
        "names_p50_ms": spans[len(spans) // 2] * 1000,
        "names_p99_ms": spans[math.ceil(len(spans) * 0.99) - 1] * 1000,
        "names_lost": lost,
        "names_empty_mb": empty_mb,
        "names_resident_mb": full_mb,
    }


def _beside_knot(directory: Path) -> dict[str, float]:
    """Measure the query rate and CPU cost of our server and of Knot in alternating rounds, on a small static zone."""
    file = directory / "few"
    file.write_text("".join(f"host{number}.weave.local A\n" for number in range(FEW)))
    rates: dict[str, list[float]] = {"names": [], "knot": []}
    costs: dict[str, list[float]] = {"names": [], "knot": []}
    with _server() as ours, _knot(directory) as knot:
        _send_names(ours, tuple(_name(number, 0) for number in range(FEW)), is_full_sync=True)
        _wait_for(ours, f"host{FEW - 1}.weave.local.")
        for _ in range(ROUNDS):
            for name, server in (("names", ours), ("knot", knot)):
                before = cpu_seconds(server.pid)
                output = _dnsperf(server, file, "-l", str(ROUND_S))
                count = int(_extract(r"Queries completed:\s+(\d+)", output))
                rates[name].append(float(_extract(r"Queries per second:\s+([\d.]+)", output)))
                costs[name].append((cpu_seconds(server.pid) - before) / count * 1e6)
    figures = {f"{name}_few_per_s": statistics.median(samples) for name, samples in rates.items()}
    return figures | {f"{name}_few_cpu_us": statistics.median(samples) for name, samples in costs.items()}


def names_lines(figures: dict[str, float]) -> list[str]:
    """Format the results with their targets."""
    beside = [
        f"{FEW} names: {figures[f'{key}_few_per_s']:.0f} queries per second with {name}, "
        f"{figures[f'{key}_few_cpu_us']:.1f} µs of CPU time per query"
        for key, name in (("names", "weavenet's DNS server"), ("knot", "Knot"))
        if f"{key}_few_per_s" in figures
    ]
    return [
        *beside,
        f"DNS: {figures['names_queries_per_s']:.0f} queries per second (target ≥ {RATE_TARGET}), "
        f"{figures['names_lost']:.0f} lost, {NAMES} names, {CHANGES_PER_S} changes per second; "
        f"{figures['names_query_cpu_us']:.1f} µs of CPU time per query",
        f"at {RATE_TARGET // 2} queries per second: p99 latency {figures['names_p99_ms']:.2f} ms (target < 2), "
        f"median {figures['names_p50_ms']:.2f} ms",
        f"DNS server: {figures['names_resident_mb']:.0f} MB resident with {NAMES} names (target ≤ 30), "
        f"{figures['names_empty_mb']:.0f} MB with none",
    ]


def _free_port() -> int:
    """Return a port that is free for both UDP and TCP."""
    with socket.socket() as tcp, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        tcp.bind((HOST, 0))
        port = int(tcp.getsockname()[1])
        udp.bind((HOST, port))
        return port


@contextmanager
def _server() -> Iterator[Server]:
    port = _free_port()
    ours, theirs = socket.socketpair()
    options = ServerOptions(host=HOST, port=port, resolv_conf=os.devnull)
    process = subprocess.Popen((sys.executable, "-m", "adapters.dns_server", options.to_text()), stdin=theirs.fileno())
    theirs.close()
    try:
        send_sockets(ours, dict(zip(socket_names((HOST, port)), open_sockets((HOST, port)), strict=True)))
        server = Server(port, process.pid, ours)
        _wait_for(server, "weave.local.")
        yield server
    finally:
        ours.close()
        process.wait(START_S)


@contextmanager
def _knot(directory: Path) -> Iterator[Server]:
    """Run Knot with one UDP worker thread and the same names."""
    zone = ["@ SOA ns admin 1 1h 1h 1h 1", "@ NS ns", "ns A 10.0.0.1"]
    zone += [f"host{number} 1 A 10.32.{number // 250}.{number % 250 + 1}" for number in range(FEW)]
    (directory / "weave.local.zone").write_text("\n".join(("$TTL 1", *zone, "")))
    port = _free_port()
    config = directory / "knot.conf"
    config.write_text(KNOT.format(port=port, directory=directory))
    process = subprocess.Popen(("knotd", "-c", str(config)), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    ours, theirs = socket.socketpair()
    theirs.close()
    try:
        server = Server(port, process.pid, ours)
        _wait_for(server, f"host{FEW - 1}.weave.local.")
        yield server
    finally:
        ours.close()
        process.terminate()
        process.wait(START_S)


@contextmanager
def _changes(server: Server) -> Iterator[None]:
    """Update `CHANGES_PER_S` names per second for the duration of the block."""
    finished = threading.Event()

    def change() -> None:
        number = 0
        while not finished.wait(1 / CHANGES_PER_S):
            _send_names(server, (_name(number % NAMES, number % 7 + 1),))
            number += 1

    thread = threading.Thread(target=change)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _dnsperf(server: Server, file: Path, *args: str) -> str:
    command = ("dnsperf", "-s", HOST, "-p", str(server.port), "-d", str(file), "-l", str(SECONDS), "-c", str(CLIENTS))
    return subprocess.run((*command, *args), capture_output=True, text=True, check=True).stdout


def _spans(server: Server) -> Iterator[float]:
    """Send occasional queries while the server is under load, and yield their latencies in seconds.

    The per-query latencies that dnsperf reports are distorted by the time it takes to write them.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect((HOST, server.port))
        client.settimeout(START_S)
        for number in range(PROBES):
            query = _query(f"host{number % NAMES}.weave.local.")
            begin = time.perf_counter()
            client.send(query)
            client.recv(4_096)
            yield time.perf_counter() - begin
            time.sleep(SECONDS / 2 / PROBES)


def _send_names(server: Server, names: tuple[NameAnswers, ...], *, is_full_sync: bool = False) -> None:
    for message in encode_effect(ServeNames(names, is_full_sync)):
        server.control.sendall(message)


def _name(number: int, change: int) -> NameAnswers:
    name = f"host{number}.weave.local."
    address = address_of(f"10.{32 + change}.{number // 250}.{number % 250 + 1}")
    return NameAnswers(name, (HostAnswer(name, address, 1, 0),))


def _wait_for(server: Server, name: str) -> None:
    query = _query(name)
    deadline = time.monotonic() + START_S
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect((HOST, server.port))
        client.settimeout(0.1)
        while True:
            assert time.monotonic() < deadline, f"{name} is not answered"
            try:
                client.send(query)
                if not client.recv(4_096)[3] & 0x0F:
                    return
            except TimeoutError, ConnectionRefusedError:
                time.sleep(0.05)


def _query(name: str) -> bytes:
    return b"\0\1\1\0\0\1\0\0\0\0\0\0" + name_bytes(name) + A


def _extract(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    assert match, text
    return match[1]


if __name__ == "__main__":
    sys.exit(main())
