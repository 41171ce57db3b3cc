"""Benchmarks the DNS relay on the Docker network `weave`: the time to start a container, and the latency of queries.

    python -m bench.docker_dns [--starts N] [--baseline PATH_OF_ANOTHER_WEAVE]

Two hosts start containers in turn. The baseline runs without the relay, or with another installation, such as an
earlier release. Each container looks up a name in its first instruction, which fails if the relay comes too late.
"""

import argparse
import json
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from adapters.dns_server.wire import A, name_bytes
from adapters.shared.docker.client import JSON, checked
from adapters.shared.http_client import exchange
from bench.peers import IMAGE, PRIVATE_DIRECTORIES, busybox_image, wait_for
from bench.size import sized
from core.defaults import DNS_PORT, DOCKER_DNS_SERVER
from datapath.netns import run_in

WEAVE = str(Path(sys.executable).with_name("weave"))
STARTS, QUERIES = sized((30, 2_000), smallest=(2, 20))
START_RATIO_TARGET = 1.1
TIMEOUT_S = 120.0
REMOTE = "elsewhere"
"""A name that only our DNS server knows."""


class Host:
    """A running host with Docker."""

    def __init__(self, pid: int) -> None:
        self.pid = pid

    def run(self, *args: str, data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run a command on the host."""
        command = ("nsenter", f"--target={self.pid}", "--mount", "--uts", "--net", "--pid", "env", "-u", "DOCKER_HOST")
        return subprocess.run((*command, *args), input=data, capture_output=True, timeout=TIMEOUT_S)

    def docker(self, method: str, path: str, body: object = None) -> Any:  # arbitrary JSON
        """Send a request to Docker's API, which avoids the startup time of its client."""
        address, data = f"unix:///proc/{self.pid}/root/run/docker.sock", json.dumps(body).encode() if body else b""
        response = exchange(address, method, path, data, JSON if body else "", timeout_s=TIMEOUT_S)
        return json.loads(checked(path, response) or "null")

    def create(self, name: str, *command: str, labels: Mapping[str, str] | None = None) -> str:
        """Create a container on the network `weave`; return its path in the API."""
        body = {"Image": IMAGE, "Cmd": ["/busybox", *command], "HostConfig": {"NetworkMode": "weave"}}
        self.docker("POST", f"/containers/create?name={name}", body | {"Labels": dict(labels or {})})
        return f"/containers/{name}"

    def time_start(self) -> tuple[float, bool]:
        """Return the milliseconds that a container took to start, and whether its first lookup succeeded."""
        container = self.create("timed", "nslookup", "-type=a", f"{REMOTE}.")
        begin_s = time.perf_counter()
        self.docker("POST", f"{container}/start")
        span_ms = (time.perf_counter() - begin_s) * 1000
        status = self.docker("POST", f"{container}/wait")["StatusCode"]
        self.docker("DELETE", container)
        return span_ms, status == 0

    def latency_us(self, name: str) -> float:
        """Return the median latency of a query from the container `resident`."""
        key = self.docker("GET", "/containers/resident/json")["NetworkSettings"]["SandboxKey"].removeprefix("/var")
        query, spans = b"\0\1\1\0\0\1" + bytes(6) + name_bytes(name) + A, []
        with run_in(f"/proc/{self.pid}/root{key}", lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
            client.settimeout(TIMEOUT_S)
            client.connect((DOCKER_DNS_SERVER, DNS_PORT))
            for _ in range(QUERIES):
                begin_s = time.perf_counter()
                client.send(query)
                response = client.recv(512)
                spans.append((time.perf_counter() - begin_s) * 1e6)
                assert response[6:8] == b"\0\1", f"{name} must resolve to one address"
        return statistics.median(spans)


def docker_dns_figures(starts: int = STARTS, baseline: str = "") -> dict[str, float]:
    """Measure both hosts. `baseline` is the path of another `weave` command."""
    without = (baseline, "launch") if baseline else (WEAVE, "launch", "--plugin-dns=false")
    with launched_host(WEAVE, "launch") as relayed, launched_host(*without) as plain:
        rounds = [(relayed.time_start(), plain.time_start()) for _ in range(starts)]
        return {
            "docker_start_ms": statistics.median(ours[0] for ours, _ in rounds),
            "docker_start_ratio": statistics.median(ours[0] / other[0] for ours, other in rounds),
            "docker_starts": starts,
            "docker_failed_first_lookups": sum(not ours[1] for ours, _ in rounds),
            "relay_answer_us": relayed.latency_us(REMOTE),
            "relay_forward_us": relayed.latency_us("resident"),
            "docker_dns_us": plain.latency_us("resident"),
        }


def docker_dns_lines(figures: dict[str, float]) -> list[str]:
    """Format the results."""
    return [
        f"container start on the Docker network: {figures['docker_start_ms']:.0f} ms, "
        f"{figures['docker_start_ratio']:.2f}× the time without the DNS relay (target ≤ {START_RATIO_TARGET}); "
        f"{figures['docker_failed_first_lookups']:.0f} of {figures['docker_starts']:.0f} first lookups failed",
        f"DNS relay: {figures['relay_answer_us']:.0f} µs for our names, {figures['relay_forward_us']:.0f} µs for "
        f"Docker's; Docker's own DNS: {figures['docker_dns_us']:.0f} µs",
    ]


@contextmanager
def docker_host() -> Iterator[Host]:
    """Run a host in its own namespaces. All its processes end with Docker, which is its init process."""
    mounts = "; ".join(f"mkdir -p {path}; mount -t tmpfs none {path}" for path in PRIVATE_DIRECTORIES)
    namespaces = ("--mount", "--uts", "--net", "--pid", "--mount-proc", "--fork", "--kill-child")
    command = ("unshare", *namespaces, "sh", "-ec", f"{mounts}; ip link set lo up; exec dockerd")
    with tempfile.TemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as unshare:
        try:
            children = Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children")
            wait_for(lambda: bool(children.read_text()), "the host")
            host = Host(int(children.read_text()))
            wait_for(lambda: Path(f"/proc/{children.read_text().strip()}/comm").read_text() == "dockerd\n", "the host")
            wait_for(lambda: not host.run("docker", "version").returncode, "dockerd")
            host.run("docker", "import", "-", IMAGE, data=busybox_image()).check_returncode()
            yield host
        finally:
            unshare.kill()


@contextmanager
def launched_host(weave: str, *launch: str) -> Iterator[Host]:
    """Run a host with Docker, an agent and the container `resident`."""
    with docker_host() as host:
        host.run(weave, *launch).check_returncode()
        host.run(weave, "dns-add", "10.47.0.1", "-h", f"{REMOTE}.weave.local").check_returncode()
        host.docker("POST", f"{host.create('resident', 'sleep', '100000')}/start")
        yield host
        host.docker("DELETE", "/containers/resident?force=1")


def main() -> int:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description="Benchmark the DNS relay.")
    parser.add_argument("--starts", type=int, default=STARTS, help="the number of containers per host")
    parser.add_argument("--baseline", default="", help="the `weave` command to compare with")
    args = parser.parse_args()
    print("\n".join(docker_dns_lines(docker_dns_figures(args.starts, args.baseline))))
    return 0


if __name__ == "__main__":
    sys.exit(main())
