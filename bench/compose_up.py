"""Benchmarks `weave compose-up` against `docker compose up -d`, on one host.

    python -m bench.compose_up

It compares the time to start 12 services in three levels, and the CPU time of a run that changes nothing. That is the
time of the command and of all programs that it starts, without Docker's daemon and the agent.

A run that changes nothing took 2.7 times the CPU time of Compose with 3 services, and 2.4 times with 30, on the machine
of `docs/reference/figures.md`.
"""

import json
import resource
import statistics
import time

from bench.docker_dns import WEAVE, Host, docker_host
from bench.peers import IMAGE
from bench.size import sized
from tests.support import debian_root

SERVICES, PER_LEVEL, ROUNDS = 12, 4, sized(5, smallest=1)
UNCHANGED_SERVICES = (3, 30)
CPU_RATIO_TARGET = 3
DOCKER_CONFIG = "/run/docker-config"
OURS, PLAIN = f"{WEAVE} compose-up", "docker compose up -d"


class Project:
    """A project whose services each depend on one of the level before."""

    def __init__(self, host: Host, name: str, size: int) -> None:
        self._host = host
        self._prefix = f"export DOCKER_CONFIG={DOCKER_CONFIG}; cd /run/{name}"
        idle = {"image": IMAGE, "command": ["/busybox", "sleep", "100000"], "stop_signal": "SIGKILL"}
        services = {f"s{at}": idle | {"depends_on": [f"s{at - PER_LEVEL}"] * (at >= PER_LEVEL)} for at in range(size)}
        host.run("mkdir", f"/run/{name}").check_returncode()
        self.run(f"echo '{json.dumps({'services': services})}' >compose.yaml; {OURS} one")

    def run(self, script: str) -> str:
        """Run a script in the project's directory, and return its output."""
        result = self._host.run("sh", "-ec", f"{self._prefix}; {script}")
        assert result.returncode == 0, result.stderr
        return result.stdout.decode()

    def start_s(self, command: str) -> float:
        """Return how long a command takes to start all services."""
        self.run("docker compose down")
        begin_s = time.perf_counter()
        self.run(command)
        return time.perf_counter() - begin_s

    def cpu_s(self, command: str) -> float:
        """Return the CPU time of a command."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.run(command)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def compose_up_figures() -> dict[str, float]:
    """Return the ratios between both commands."""
    with docker_host() as host:
        plugins = f"{DOCKER_CONFIG}/cli-plugins"
        host.run("sh", "-ec", f"mkdir -p {plugins}; ln -s {debian_root.compose()} {plugins}").check_returncode()
        host.run(WEAVE, "launch", "--nickname", "one").check_returncode()
        shop = Project(host, "shop", SERVICES)
        figures = {
            "compose_up_ratio": statistics.median(shop.start_s(OURS) / shop.start_s(PLAIN) for _ in range(ROUNDS))
        }
        shop.run("docker compose down")
        for size in UNCHANGED_SERVICES:
            project = Project(host, f"idle{size}", sized(size, smallest=1))
            ratios = [project.cpu_s(OURS) / project.cpu_s(PLAIN) for _ in range(2 * ROUNDS - 1)]
            assert "unchanged" in project.run(OURS)
            figures[f"compose_up_cpu_ratio_{size}"] = statistics.median(ratios)
            project.run("docker compose down")
    return figures


def compose_up_line(figures: dict[str, float]) -> str:
    """Format the result."""
    unchanged = " and ".join(
        f"{figures[f'compose_up_cpu_ratio_{size}']:.1f}× with {size}" for size in UNCHANGED_SERVICES
    )
    return (
        f"compose-up with {SERVICES} services: {figures['compose_up_ratio']:.2f}× the time of 'up -d' (target ≤ 1.5); "
        f"CPU time if nothing changes: {unchanged} services (target ≤ {CPU_RATIO_TARGET})"
    )


if __name__ == "__main__":
    print(compose_up_line(compose_up_figures()))
