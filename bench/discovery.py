"""Benchmarks the discovery socket: the time and CPU time to list 1,000 containers.

    python -m bench.discovery

After each change, Traefik lists the containers and then inspects every one, so that is measured too.

With version 0.16, the socket's process took 27 MB for 1,000 containers.
"""

import http.client
import json
import socket
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import astuple
from pathlib import Path

from adapters.agent.children.handover import DISCOVERY, PersistentProcess, module_command
from bench.figures import cpu_seconds, resident_mb
from core.containers.description import READY, ListedContainer

CONTAINERS, LABELS = 1_000, 6
ROUNDS = 30


def discovery_figures() -> dict[str, float]:
    """Start the socket's process, and measure it."""
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/docker.sock"
        command = module_command("adapters.discovery", "info")
        process = PersistentProcess(DISCOVERY, command, Path(directory), alone_s=1.0)
        with socket.create_server(path, family=socket.AF_UNIX) as listener, process.connect({path: listener}) as agent:
            try:
                agent.sendall(json.dumps([True, [_row(number) for number in range(CONTAINERS)], []]).encode() + b"\n")
                assert process.pid is not None, "it was started"
                return _measure(path, process.pid)
            finally:
                process.end()


def discovery_line(figures: dict[str, float]) -> str:
    """Format the results."""
    return (
        f"discovery socket, {CONTAINERS:,} containers: list {figures['discovery_list_ms']:.1f} ms (target ≤ 100) with "
        f"{figures['discovery_list_cpu_ms']:.1f} ms CPU; with inspects {figures['discovery_all_ms']:.0f} ms with "
        f"{figures['discovery_all_cpu_ms']:.0f} ms CPU; {figures['discovery_resident_mb']:.0f} MB resident"
    )


def _measure(path: str, pid: int) -> dict[str, float]:
    client = http.client.HTTPConnection("docker")
    client.sock = socket.socket(socket.AF_UNIX)
    client.sock.connect(path)

    def get(route: str) -> bytes:
        client.request("GET", f"/v1.44{route}")
        return client.getresponse().read()

    def list_all() -> list[str]:
        return [item["Id"] for item in json.loads(get("/containers/json"))]

    assert len(list_all()) == CONTAINERS
    figures = _timed("list", pid, list_all)
    figures |= _timed("all", pid, lambda: [get(f"/containers/{ident}/json") for ident in list_all()])
    client.close()
    return {**figures, "discovery_resident_mb": resident_mb(pid)}


def _timed(name: str, pid: int, action: Callable[[], object]) -> dict[str, float]:
    cpu_s, times_s = cpu_seconds(pid), []
    for _ in range(ROUNDS):
        start_s = time.perf_counter()
        action()
        times_s.append(time.perf_counter() - start_s)
    cpu_ms = (cpu_seconds(pid) - cpu_s) * 1000 / ROUNDS
    return {f"discovery_{name}_ms": statistics.median(times_s) * 1000, f"discovery_{name}_cpu_ms": cpu_ms}


def _row(number: int) -> tuple[object, ...]:
    labels = [
        (f"traefik.http.routers.app{number}.key{key}", f"Host(`app{number}.example.com`)") for key in range(LABELS)
    ]
    addresses = (("weave", f"10.32.{number >> 8}.{number & 255}/12"),)
    return astuple(ListedContainer(f"{number:064x}", f"app{number}", READY, addresses, tuple(labels), ("80/tcp",)))


if __name__ == "__main__":
    print(discovery_line(discovery_figures()))
