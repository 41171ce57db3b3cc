"""Benchmarks `/healthz` on a host with Docker: its cost against `/metrics`, and its effect on starting a container.

python -m bench.health
"""

from __future__ import annotations

import socket
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

from adapters.agent.http.health_routes import REUSE_S
from bench.docker_dns import WEAVE, Host, docker_host
from datapath.netns import run_in

CONTAINERS, REQUESTS, STARTS = 20, 20, 20
POLLS_PER_S = 100
ADDRESS = ("127.0.0.1", 6784)


def health_figures() -> dict[str, float]:
    """Return the milliseconds per request, and how much longer a container takes to start beside a polling client."""
    with docker_host() as host:
        host.run(WEAVE, "launch", "--name=7e:00:00:00:00:01").check_returncode()
        for number in range(CONTAINERS):
            host.docker("POST", f"{host.create(f'idle{number}', 'sleep', '100000')}/start")
        with closing(HTTPConnection(*ADDRESS)) as client:
            client.auto_open = False
            client.sock = run_in(f"/proc/{host.pid}/ns/net", lambda: socket.create_connection(ADDRESS))
            rounds = [(_uncached_ms(client, "/healthz"), _uncached_ms(client, "/metrics")) for _ in range(REQUESTS)]
            starts = [_polled_start_ms(host, client) / _start_ms(host) for _ in range(STARTS)]
        host.run("sh", "-c", "docker rm -f $(docker ps -q)").check_returncode()
    healthz_ms, metrics_ms = map(statistics.median, zip(*rounds, strict=True))
    return {"healthz_ms": healthz_ms, "metrics_ms": metrics_ms, "polled_start_ratio": statistics.median(starts)}


def health_line(figures: dict[str, float]) -> str:
    """Format the results."""
    return (
        f"/healthz with {CONTAINERS} containers: {figures['healthz_ms']:.1f} ms (target ≤ /metrics, "
        f"{figures['metrics_ms']:.1f} ms); container start beside {POLLS_PER_S} requests per second: "
        f"{figures['polled_start_ratio']:.2f}× (target ≤ 1.2)"
    )


def _request_ms(client: HTTPConnection, path: str) -> float:
    begin_s = time.perf_counter()
    client.request("GET", path)
    response = client.getresponse()
    body = response.read()
    assert response.status == 200, body
    return (time.perf_counter() - begin_s) * 1000


def _uncached_ms(client: HTTPConnection, path: str) -> float:
    time.sleep(REUSE_S)
    return _request_ms(client, path)


def _start_ms(host: Host) -> float:
    container = host.create("timed", "sleep", "100000")
    begin_s = time.perf_counter()
    host.docker("POST", f"{container}/start")
    span_ms = (time.perf_counter() - begin_s) * 1000
    host.docker("DELETE", f"{container}?force=1")
    return span_ms


def _polled_start_ms(host: Host, client: HTTPConnection) -> float:
    with ThreadPoolExecutor(1) as thread:
        start, due_s = thread.submit(_start_ms, host), time.perf_counter()
        while not start.done():
            _request_ms(client, "/healthz")
            due_s += 1 / POLLS_PER_S
            time.sleep(max(0.0, due_s - time.perf_counter()))
        return start.result()


if __name__ == "__main__":
    print(health_line(health_figures()))
