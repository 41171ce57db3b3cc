"""Measures what it costs a Docker container that a policy selects it, and so covers its interface on Docker's bridge.

    python -m bench.covered_containers    # as root

Covered and uncovered containers start in turn on one host. A policy that allows all traffic selects the former. Their
server is on the host, so all traffic takes Docker's gateway bridge.
"""

import json
import os
import socket
import statistics
import sys
import tempfile
import time
from pathlib import Path

from bench.docker_dns import TIMEOUT_S, WEAVE, Host, launched_host
from bench.networks import compile_c, sh
from bench.size import sized
from datapath.netns import run_in

STARTS, ROUNDS = sized((30, 11), smallest=(2, 1))
TCP_MIB = 400
SERVER, PORT = "198.19.96.1", 80
COVERED, UNCOVERED = KINDS = ("covered", "uncovered")
FIGURES = {
    "start": ("start", "ms", 1.15),
    "connection": ("time to the first connection", "ms", 1.15),
    "tcp": ("CPU time of external TCP", "ns/KiB", 1.1),
}
"""The title, unit and target ratio of each."""


def main() -> int:
    """Run the benchmark and print the results. Return the exit status."""
    if os.geteuid():
        print("bench: network namespaces need root", file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory() as directory, launched_host(WEAVE, "launch") as host:
        compile_c("cost", Path(directory))
        _prepare(host)
        samples = {**_starts(host), "tcp": _tcp_costs(host, Path(directory))}
        for kind in KINDS:
            host.docker("DELETE", f"/containers/{kind}?force=1")
    for name, (title, unit, target) in FIGURES.items():
        value = statistics.median(covered for covered, _ in samples[name])
        ratio = statistics.median(covered / uncovered for covered, uncovered in samples[name])
        print(f"{title}: {value:.0f} {unit}, {ratio:.2f}× an uncovered container's (target ≤ {target})")
    return 0


def _prepare(host: Host) -> None:
    host.run("ip", "addr", "add", SERVER, "dev", "lo").check_returncode()
    spec = {"podSelector": {"matchLabels": {"kind": COVERED}}, "ingress": [{}], "egress": [{}]}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}, "spec": spec}
    host.run(WEAVE, "policy", "apply", "-", data=json.dumps(policy).encode()).check_returncode()
    for kind in KINDS:
        host.docker("POST", f"{host.create(kind, 'sleep', '9999', labels={'kind': kind})}/start")


def _starts(host: Host) -> dict[str, list[tuple[float, float]]]:
    """Return the times of a covered and an uncovered container for each round."""
    with run_in(f"/proc/{host.pid}/ns/net", lambda: socket.create_server((SERVER, PORT))) as server:
        server.settimeout(TIMEOUT_S)
        rounds = [[_time_start(host, server, kind) for kind in KINDS] for _ in range(STARTS)]
    return {
        "start": [(covered[0], uncovered[0]) for covered, uncovered in rounds],
        "connection": [(covered[1], uncovered[1]) for covered, uncovered in rounds],
    }


def _time_start(host: Host, server: socket.socket, kind: str) -> tuple[float, float]:
    """Return the milliseconds until Docker has started a container, and until it has also connected."""
    container = host.create("timed", "nc", SERVER, str(PORT), labels={"kind": kind})
    begin_s = time.perf_counter()
    host.docker("POST", f"{container}/start")
    started_s = time.perf_counter()
    server.accept()[0].close()
    connected_s = time.perf_counter()
    host.docker("DELETE", f"{container}?force=1")
    return (started_s - begin_s) * 1000, (connected_s - begin_s) * 1000


def _tcp_costs(host: Host, programs: Path) -> list[tuple[float, float]]:
    def cost(kind: str) -> float:
        key = host.docker("GET", f"/containers/{kind}/json")["NetworkSettings"]["SandboxKey"].removeprefix("/var")
        ends = (f"/proc/{host.pid}/root{key}", f"/proc/{host.pid}/ns/net")
        return float(sh(str(programs / "cost"), *ends, SERVER, "tcp", str(TCP_MIB)))

    return [(cost(COVERED), cost(UNCOVERED)) for _ in range(ROUNDS)]


if __name__ == "__main__":
    sys.exit(main())
