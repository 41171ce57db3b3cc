"""Compares two Debian packages in one run: a Docker host's memory, and the CPU time of `launch`, `status` and `stop`.

    python -m bench.two_packages BASELINE.deb PACKAGE.deb

Each package runs on a host of its own, with Docker, a container and an encrypted peer. The hosts take turns. A
command's CPU time includes what the agent and its helpers spend meanwhile.
"""

import argparse
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from bench.docker_dns import Host, docker_host
from bench.resident_pages import distinct_mib
from bench.size import sized
from bench.small_host import QUIET_S, connect, run_on, weave_processes
from tests.support.task_clock import TaskClock

HOME = "/usr/lib/weavenet"
WEAVE = f"{HOME}/bin/weave"
ROUNDS = sized(20, smallest=1)
SETTLE_S = sized(3.0, smallest=0.1)
"""A launch includes this time after the command, in which the agent connects to its peer."""
CPU_RATIO_TARGET = 1.05


def main() -> None:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description="Compare the memory and CPU time of two packages.")
    parser.add_argument("baseline", type=Path)
    parser.add_argument("package", type=Path)
    args = parser.parse_args()
    with ExitStack() as stack:
        hosts = [stack.enter_context(_host_with(package)) for package in (args.baseline, args.package)]
        time.sleep(QUIET_S)
        before, after = (distinct_mib(weave_processes(host)) for host in hosts)
        print(f"distinct resident pages: {before:.1f} MiB, then {after:.1f} MiB (target: no more)", flush=True)
        baseline, package = _median_cpu_ms(hosts)
    for command in baseline:
        figures = f"{baseline[command]:.0f} ms of CPU time, then {package[command]:.0f} ms"
        print(f"weave {command}: {figures}, {package[command] / baseline[command]:.2f}× (target ≤ {CPU_RATIO_TARGET})")


@contextmanager
def _host_with(package: Path) -> Iterator[Host]:
    """Run a host and its peer, both with a package's files in place."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as tree, docker_host() as peer, docker_host() as host:
        subprocess.run(("dpkg-deb", "--extract", package, tree), check=True)
        for each in (peer, host):
            overlay = f"mount -t overlay -o lowerdir={tree}/usr/lib:/usr/lib none /usr/lib"
            run_on(each, "sh", "-ec", f"{overlay}; mount --bind {tree}{HOME} {HOME}")
        if not any(Path(tree).rglob("*.pyc")):
            # Such a package compiles its modules when it is installed.
            run_on(host, f"{HOME}/bin/python3", "-m", "compileall", "-q", HOME)
        connect(peer, host, WEAVE)
        host.docker("POST", f"{host.create('resident', 'sleep', '100000')}/start")
        yield host


def _median_cpu_ms(hosts: list[Host]) -> list[dict[str, float]]:
    """Return the median of each command on each host."""
    samples: list[dict[str, list[float]]] = [defaultdict(list) for _ in hosts]
    for host in hosts:
        host.docker("DELETE", "/containers/resident?force=1")
        run_on(host, WEAVE, "stop")
    for _ in range(ROUNDS):
        for host, of_host in zip(hosts, samples, strict=True):
            for command, seconds in _round(host):
                of_host[command].append(seconds * 1000)
    return [{command: statistics.median(times) for command, times in of_host.items()} for of_host in samples]


def _round(host: Host) -> Iterator[tuple[str, float]]:
    """Launch, query and stop an agent; yield each command with its CPU time."""
    with closing(TaskClock()) as clock:
        for command, pause_s in (("launch", SETTLE_S), ("status", 0), ("stop", 0)):
            start_s = clock.seconds()
            run_on(host, WEAVE, command)
            time.sleep(pause_s)
            yield command, clock.seconds() - start_s


if __name__ == "__main__":
    main()
