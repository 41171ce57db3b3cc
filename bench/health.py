"""Benchmarks `/healthz` on a host with Docker: its cost against `/metrics`, and its effect on starting a container.

python -m bench.health
"""

import socket
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

from adapters.agent.http.health_routes import REUSE_S
from adapters.shared import declaration_line
from bench.docker_dns import WEAVE, Host, docker_host
from core.containers.description import Declaration
from core.defaults import COMPOSE_CONFIG_HASH, COMPOSE_DIRECTORY, COMPOSE_PROJECT, COMPOSE_SERVICE
from datapath.netns import run_in

PROJECTS, REQUESTS, STARTS = 30, 20, 20
POLLS_PER_S = 100
PATHS = {"healthz_ms": "/healthz", "healthz_project_ms": "/healthz?project=shop0", "metrics_ms": "/metrics"}
ADDRESS = ("127.0.0.1", 6784)


def health_figures() -> dict[str, float]:
    """Return the milliseconds per request, and how much longer a container takes to start beside a polling client."""
    with docker_host() as host:
        host.run(WEAVE, "launch", "--name=7e:00:00:00:00:01", "--nickname=one").check_returncode()
        for number in range(PROJECTS):
            _place(host, f"shop{number}")
        with closing(HTTPConnection(*ADDRESS)) as client:
            client.auto_open = False
            client.sock = run_in(f"/proc/{host.pid}/ns/net", lambda: socket.create_connection(ADDRESS))
            rounds = [[_uncached_ms(client, path) for path in PATHS.values()] for _ in range(REQUESTS)]
            starts = [_polled_start_ms(host, client) / _start_ms(host) for _ in range(STARTS)]
        host.run("sh", "-c", "docker rm -f $(docker ps -q)").check_returncode()
    figures = dict(zip(PATHS, map(statistics.median, zip(*rounds, strict=True)), strict=True))
    return figures | {"polled_start_ratio": statistics.median(starts)}


def health_line(figures: dict[str, float]) -> str:
    """Format the results."""
    return (
        f"/healthz with {PROJECTS} placed projects: {figures['healthz_ms']:.1f} ms, and "
        f"{figures['healthz_project_ms']:.1f} ms for a project (target ≤ /metrics, "
        f"{figures['metrics_ms']:.1f} ms); container start beside {POLLS_PER_S} requests per second: "
        f"{figures['polled_start_ratio']:.2f}× (target ≤ 1.2)"
    )


def _place(host: Host, project: str) -> None:
    """Run a project of one service, with the declaration that `weave compose-up` would leave."""
    line = declaration_line.encode(Declaration(project, "one", ("one",), ("web one",)))
    host.run("sh", "-c", f"cat >{COMPOSE_DIRECTORY}/{project}.yaml", data=line.encode()).check_returncode()
    labels = {COMPOSE_PROJECT: project, COMPOSE_SERVICE: "web", COMPOSE_CONFIG_HASH: "1"}
    host.docker("POST", f"{host.create(f'{project}-web-1', 'sleep', '100000', labels=labels)}/start")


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
