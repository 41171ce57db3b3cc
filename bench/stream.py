"""Compares the transport `stream` with that of version 0.11.0: CPU time per small datagram, and the round-trip time.

    sudo .venv/bin/python -m bench.stream

Each version runs on two hosts that block UDP, with encryption. The CPU time is that of both sleeve processes during a
flood of 64-byte datagrams, divided by the datagrams that arrive. The versions take turns, and each ratio is the median
of the rounds' ratios. The earlier version comes from the repository's history.
"""

from __future__ import annotations

import statistics
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adapters.tools.lab.hosts import Lab, peer_name
from bench.figures import cpu_seconds, inside, round_trip
from bench.networks import LAUNCH, NO_UDP, Network, compile_c, sh, userspace_network
from bench.size import sized
from tests.support.labs import lab_file, quiet_lab
from tests.support.releases import VERSION_0_11_0, has_release, released_weave

NETWORK = "sealed stream"
ROUNDS = sized(11, smallest=1)
FLOOD_S = 1
CPU_RATIO_TARGET = 0.35


def stream_figures() -> dict[str, float]:
    """Measure both versions. There are no figures in a checkout that lacks the earlier one."""
    if not has_release(VERSION_0_11_0):
        return {}
    with tempfile.TemporaryDirectory() as directory:
        old_weave = released_weave(VERSION_0_11_0, Path(directory))
        flood = compile_c("flood", Path(directory))
        with _network("old", old_weave) as old, _network("new", "weave") as new:
            rounds = [(_sample(old, flood), _sample(new, flood)) for _ in range(ROUNDS)]
    figures = {}
    for name in ("cpu", "rtt"):
        figures[f"stream_{name}_us"] = statistics.median(now[name] for _, now in rounds)
        figures[f"stream_{name}_ratio"] = statistics.median(now[name] / before[name] for before, now in rounds)
    return figures


def stream_line(figures: dict[str, float]) -> str:
    """Format the results."""
    if "stream_cpu_us" not in figures:
        return "stream: not compared, because this checkout lacks version 0.11.0; run 'git fetch --unshallow'"
    return (
        f"stream, relative to 0.11.0: CPU time per small datagram {figures['stream_cpu_ratio']:.2f} "
        f"(target ≤ {CPU_RATIO_TARGET}; {figures['stream_cpu_us']:.0f} µs), "
        f"round trip {figures['stream_rtt_ratio']:.2f} (target ≤ 1; {figures['stream_rtt_us']:.0f} µs)"
    )


@contextmanager
def _network(label: str, weave: str) -> Iterator[Network]:
    """Run two hosts that are launched with this `weave` command."""
    name = f"bench-stream-{label}"
    text = lab_file(name, "AB", launch=None, containers=("A.a", "B.b"))
    with quiet_lab(text) as lab:
        for host, peers in (("A", ()), ("B", (lab.address("A", "B"),))):
            _run(lab, host, "sh", "-c", " && ".join(NO_UDP))
            options = ("--docker-api=", "--resolv-conf=/dev/null", "--name", peer_name(name, host), *LAUNCH[NETWORK])
            _run(lab, host, weave, "launch", *options, *peers)
            _run(lab, host, weave, "attach", str(lab.namespace(host, host.lower()).path))
        network = userspace_network(lab, NETWORK)
        inside(network.source, "ping", "-c2", "-w30", "-q", network.address)
        yield network


def _run(lab: Lab, host: str, *args: str) -> None:
    result = lab.run(host, *args)
    if result.returncode:
        raise RuntimeError(f"{' '.join(args)}: {result.stderr.strip()}")


def _sample(network: Network, flood: Path) -> dict[str, float]:
    """Return the round-trip time and the CPU time per datagram, in microseconds."""
    rtt_us = round_trip(network)["rtt"]
    before_s = sum(map(cpu_seconds, network.workers))
    per_second = float(sh(str(flood), network.source, network.target, network.address, str(FLOOD_S * 1000)))
    used_s = sum(map(cpu_seconds, network.workers)) - before_s
    # The reply arrives once the queues are empty, so the flood cannot delay the next sample.
    inside(network.source, "ping", "-c1", "-w30", "-q", network.address)
    return {"rtt": rtt_us, "cpu": used_s / (per_second * FLOOD_S) * 1e6}


if __name__ == "__main__":
    print(stream_line(stream_figures()))
