"""Measures what the isolation of containers costs, beside a release without it in the same run.

    python -m bench.isolation [--baseline PATH_OF_ANOTHER_WEAVE]    # as root

Each release has two linked hosts with Docker. They take turns in every round, and each figure is the median of the
rounds' ratios. All figures are taken with few containers on the first host, and again with many. Exports and policies
have each release's defaults, and the policy exists only for the figures that name it.

Compared with 0.17.0, the isolation in 0.18.0 costs at most 5% of a TCP stream's throughput, and 2% of the time of
`docker run`. That was measured on Linux 7.3 and Python 3.15, with 3 and with 300 containers, for a published port, an
export, an outbound connection and the overlay with a policy. The figures are medians of 40 rounds for throughput and of
12 for `docker run`, and vary by about 5% between runs.
"""

import argparse
import json
import os
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.docker_dns import WEAVE, Host
from bench.exports import CLIENT, CLIENT_NETWORK, SERVER
from bench.figures import PORT, tcp_figures
from bench.named_networks import NAMED, PARALLEL_REQUESTS, linked_hosts, start_container
from bench.networks import Network
from bench.peers import IMAGE
from bench.size import sized
from tests.support.releases import released_weave
from tests.support.waiting import eventually

WITHOUT_ISOLATION = "f90b59e2"
"""The commit of 0.17.0. Its hosts never connect to those of this release."""
CONTAINER_COUNTS = sized((3, 300), smallest=(3, 4))
STREAMS, RUNS = sized((40, 12), smallest=(1, 1))
STREAM_SECONDS = "0.3"
"""A shared machine's speed varies by a third within seconds. Many short turns cancel that; a few long ones do not."""
THROUGHPUT_TARGET, RUN_TARGET = 0.95, 1.05
PUBLISHED_PORT, EXPORTED_PORT = "5501", "5502"
OVERLAY = "overlay with a policy"
LABELS = {"app": "measured"}
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "bench"},
    "spec": {
        "podSelector": {"matchLabels": LABELS},
        "ingress": [{"from": [{"podSelector": {"matchLabels": LABELS}}]}],
        "egress": [{"to": [{"podSelector": {"matchLabels": LABELS}}]}],
    },
}


class Deployment:
    """The two hosts of one release. The first starts with three containers, and has an external client."""

    def __init__(self, weave: str, host: Host, remote: Host) -> None:
        self._weave, self._host, self._remote = weave, host, remote
        host.run("sh", "-ec", CLIENT_NETWORK).check_returncode()
        client = f"/proc/{host.pid}/root/run/netns/client"
        ports = {f"{PORT}/tcp": [{"HostPort": PUBLISHED_PORT}]}
        published, _ = start_container(host, NAMED, ports=ports)
        sender, _ = start_container(host, NAMED)
        selected, _ = start_container(host, NAMED, labels=LABELS)
        exported, address = start_container(remote, NAMED)
        self._export(address)
        self._paths = {
            "published port": (client, published, SERVER, PUBLISHED_PORT),
            "export": (client, exported, SERVER, EXPORTED_PORT),
            "outbound connection": (sender, client, CLIENT, PORT),
            OVERLAY: (selected, *start_container(remote, NAMED, labels=LABELS), PORT),
        }

    def throughput(self, path: str) -> float:
        """Return the Gbit/s of one TCP stream."""
        source, target, address, port = self._paths[path]
        return tcp_figures(Network(path, source, target, address, cables=()), port, STREAM_SECONDS)["tcp"]

    def run_ms(self) -> float:
        """Return the time from `docker run` to the removal of its container, which exits at once."""
        begin_s = time.perf_counter()
        self._host.run("docker", "run", "--rm", f"--net={NAMED}", IMAGE, "/busybox", "true").check_returncode()
        return (time.perf_counter() - begin_s) * 1000

    def fill(self, count: int) -> None:
        """Start idle containers until the first host has that many."""
        missing = count - len(self._host.docker("GET", "/containers/json"))
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            list(pool.map(partial(start_container, self._host), [NAMED] * missing))

    @contextmanager
    def policy(self) -> Iterator[None]:
        """Enforce `POLICY` for the duration of a block."""
        self._command("policy", "apply", "-", data=json.dumps(POLICY).encode())
        eventually(lambda: re.search(b"1 container +2 of 2 hosts", self._command("policy", "ls")), "the policy")
        yield
        self._command("policy", "rm", "bench")

    def _export(self, address: str) -> None:
        # The container listens only during a measurement, so it would fail a health check.
        options = (f"--network={NAMED}", f"--to={address}:{PORT}", "--check=none")
        self._command("service", "export", "bench", EXPORTED_PORT, *options)
        rules = ("nft", "list", "table", "inet", "weave-services")
        eventually(lambda: address.encode() in self._host.run(*rules).stdout, "the export")

    def _command(self, *args: str, data: bytes = b"") -> bytes:
        result = self._host.run(self._weave, *args, data=data)
        assert result.returncode == 0, result.stderr.decode()
        return result.stdout


def main() -> int:
    """Run the benchmark and print the results. Return the exit status."""
    parser = argparse.ArgumentParser(description="Benchmark the cost of isolation.")
    parser.add_argument("--baseline", help="the `weave` command to compare with; by default that of 0.17.0")
    args = parser.parse_args()
    if os.geteuid():
        print("bench: network namespaces need root", file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory() as directory:
        baseline = args.baseline or released_weave(WITHOUT_ISOLATION, Path(directory))
        with linked_hosts() as our_hosts, linked_hosts(baseline) as other_hosts:
            ours, other = Deployment(WEAVE, *our_hosts), Deployment(baseline, *other_hosts)
            for count in CONTAINER_COUNTS:
                with ThreadPoolExecutor() as pool:
                    list(pool.map(Deployment.fill, (ours, other), (count, count)))
                for line in _lines(ours, other):
                    print(f"{count} containers: {line}", flush=True)
    return 0


def _lines(ours: Deployment, other: Deployment) -> Iterator[str]:
    def throughput(path: str) -> str:
        rounds = _rounds(STREAMS, partial(ours.throughput, path), partial(other.throughput, path))
        return f"{path}: {_summary(rounds, 'Gbit/s')} (target ≥ {THROUGHPUT_TARGET})"

    def run(title: str) -> str:
        return f"{title}: {_summary(_rounds(RUNS, ours.run_ms, other.run_ms), 'ms')} (target ≤ {RUN_TARGET})"

    yield run("docker run")
    yield from map(throughput, ("published port", "export", "outbound connection"))
    with ours.policy(), other.policy():
        yield throughput(OVERLAY)
        yield run("docker run beside a policy")


def _rounds(count: int, ours: Callable[[], float], other: Callable[[], float]) -> list[Sequence[float]]:
    """Return pairs of samples. The order alternates, because one sample's clean-up slows down the next."""
    return [(ours(), other()) if number % 2 else (other(), ours())[::-1] for number in range(count)]


def _summary(rounds: Sequence[Sequence[float]], unit: str) -> str:
    ratios = [ours / other for ours, other in rounds]
    value = statistics.median(ours for ours, _ in rounds)
    spread = f"rounds {min(ratios):.2f} to {max(ratios):.2f}"
    return f"{value:.1f} {unit}, {statistics.median(ratios):.2f}× the baseline's, {spread}"


if __name__ == "__main__":
    sys.exit(main())
