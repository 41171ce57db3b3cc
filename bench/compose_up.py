"""Benchmarks `weave compose-up` against `docker compose up -d`, with 12 services in three levels on one host.

python -m bench.compose_up
"""

from __future__ import annotations

import json
import statistics
import time

from bench.docker_dns import WEAVE, docker_host
from bench.peers import IMAGE
from bench.size import sized
from tests.support import debian_root

SERVICES, PER_LEVEL, ROUNDS = 12, 4, sized(5, smallest=1)


def compose_up_figures() -> dict[str, float]:
    """Return the ratio of the times in which both commands start the converted project."""
    idle = {"image": IMAGE, "command": ["/busybox", "sleep", "100000"], "stop_signal": "SIGKILL"}
    services = {f"s{at}": idle | {"depends_on": [f"s{at - PER_LEVEL}"] * (at >= PER_LEVEL)} for at in range(SERVICES)}
    prefix = f"PATH={debian_root.compose().parent}:$PATH; mkdir -p /run/shop; cd /run/shop"
    with docker_host() as host:

        def run(script: str) -> float:
            begin_s = time.perf_counter()
            result = host.run("sh", "-ec", f"{prefix}; {script}")
            assert result.returncode == 0, result.stderr
            return time.perf_counter() - begin_s

        def start(script: str) -> float:
            span_s = run(script)
            run("docker-compose down")
            return span_s

        run(f"{WEAVE} launch --nickname one; echo '{json.dumps({'services': services})}' >compose.yaml")
        start(f"{WEAVE} compose-up one")
        ratios = [start(f"{WEAVE} compose-up") / start("docker-compose up -d") for _ in range(ROUNDS)]
    return {"compose_up_ratio": statistics.median(ratios)}


def compose_up_line(figures: dict[str, float]) -> str:
    """Format the result."""
    return f"compose-up with {SERVICES} services: {figures['compose_up_ratio']:.2f}× the time of 'up -d' (target ≤ 1.5)"


if __name__ == "__main__":
    print(compose_up_line(compose_up_figures()))
