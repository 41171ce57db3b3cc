"""Benchmarks the driver `weavenet` against the Docker network `weave`, on two linked hosts.

    python -m bench.named_networks

It compares TCP throughput between the hosts and the time to start a container, and measures how the agent's CPU time
per start depends on the number of networks.
"""

import statistics
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.docker_dns import WEAVE, Host, docker_host
from bench.figures import tcp_figures
from bench.networks import Network, sh
from bench.peers import IMAGE
from bench.size import sized

ADDRESSES = ("198.18.9.1", "198.18.9.2")
STARTS, STREAMS = sized((30, 5), smallest=(1, 1))
FEW, MANY = sized((10, 100), smallest=(2, 3))
NAMED, FLAT = "network0", "weave"
PARALLEL_REQUESTS = 8
"""Docker mostly waits for the kernel while it starts or removes a container."""


def named_networks_figures() -> dict[str, float]:
    """Return the ratios of the driver to `weave`, and the agent's CPU milliseconds per start."""
    with linked_hosts() as (one, two):
        named, flat = _path(one, two, NAMED), _path(one, two, FLAT)
        tcp = [tcp_figures(named)["tcp"] / tcp_figures(flat)["tcp"] for _ in range(STREAMS)]
        starts = [_time_start(one, NAMED) / _time_start(one, FLAT) for _ in range(STARTS)]
        figures = {"named_tcp_ratio": statistics.median(tcp), "named_start_ratio": statistics.median(starts)}
        for first, count in ((1, FEW), (FEW, MANY)):
            for number in range(first, count):
                _create_network(one, f"network{number}", is_internal=True)
                start_container(one, f"network{number}")
            figures[f"named_cpu_ms_{count}"] = _cpu_ms_per_start(one)
        return figures


def named_networks_line(figures: dict[str, float]) -> str:
    """Format the results."""
    return (
        f"driver weavenet, relative to the network weave: TCP {figures['named_tcp_ratio']:.2f}× (target ≥ 0.9), "
        f"container start {figures['named_start_ratio']:.2f}× (target ≤ 1.1); agent's CPU time per start and exit: "
        + ", ".join(f"{figures[f'named_cpu_ms_{count}']:.0f} ms with {count} networks" for count in (FEW, MANY))
    )


@contextmanager
def linked_hosts(weave: str = WEAVE) -> Iterator[tuple[Host, Host]]:
    """Run two connected hosts that both have the network `NAMED`."""
    with docker_host() as one, docker_host() as two:
        sh(*f"ip link add eth0 netns {one.pid} type veth peer name eth0 netns {two.pid}".split())
        for index, host in enumerate((one, two)):
            host.run("sh", "-ec", f"ip addr add {ADDRESSES[index]}/30 dev eth0; ip link set eth0 up").check_returncode()
            name = f"--name=7e:00:00:00:00:0{index + 1}"
            host.run(weave, "launch", name, "--ipalloc-init=consensus=2", ADDRESSES[1 - index]).check_returncode()
            _create_network(host, NAMED)
        yield one, two
        for host in (one, two):
            paths = [f"/containers/{container['Id']}?force=1" for container in host.docker("GET", "/containers/json")]
            with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
                list(pool.map(partial(host.docker, "DELETE"), paths))


def _create_network(host: Host, name: str, *, is_internal: bool = False) -> None:
    body = {"Name": name, "Driver": "weavenet", "IPAM": {"Driver": "null"}, "Internal": is_internal}
    host.docker("POST", "/networks/create", body)


def _create(host: Host, network: str, ports: Mapping[str, object] = {}, labels: Mapping[str, str] = {}) -> str:
    """Create an idle container; return its path in the API."""
    body = {
        "Image": IMAGE,
        "Cmd": ["/busybox", "sleep", "100000"],
        "Labels": labels,
        "ExposedPorts": {port: {} for port in ports},
        "HostConfig": {"NetworkMode": network, "PortBindings": ports},
    }
    return f"/containers/{host.docker('POST', '/containers/create', body)['Id']}"


def start_container(
    host: Host, network: str, *, ports: Mapping[str, object] = {}, labels: Mapping[str, str] = {}
) -> tuple[str, str]:
    """Start a container; return the path of its network namespace, and its address. `ports` are `PortBindings`."""
    container = _create(host, network, ports, labels)
    host.docker("POST", f"{container}/start")
    settings = host.docker("GET", f"{container}/json")["NetworkSettings"]
    netns = f"/proc/{host.pid}/root{settings['SandboxKey'].removeprefix('/var')}"
    return netns, settings["Networks"][network]["IPAddress"]


def _path(one: Host, two: Host, network: str) -> Network:
    return Network(network, start_container(one, network)[0], *start_container(two, network), cables=())


def _time_start(host: Host, network: str) -> float:
    container = _create(host, network)
    begin_s = time.perf_counter()
    host.docker("POST", f"{container}/start")
    span_s = time.perf_counter() - begin_s
    host.docker("DELETE", f"{container}?force=1")
    return span_s


def _cpu_ms_per_start(host: Host) -> float:
    root = Path(f"/proc/{host.pid}/root")
    threads = root / "proc" / (root / "run/weave/weave.pid").read_text().split()[0] / "task"

    def used_ns() -> int:
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads.iterdir())

    spans_ms = []
    for _ in range(STARTS):
        before_ns = used_ns()
        _time_start(host, NAMED)
        spans_ms.append((used_ns() - before_ns) / 1e6)
    return statistics.median(spans_ms)


if __name__ == "__main__":
    print(named_networks_line(named_networks_figures()))
