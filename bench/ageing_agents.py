"""Ages two real agents with attach and detach cycles, and compares their cost with that of two young ones.

    python -m bench.ageing_agents [CYCLES]    # as root; the default is 20,000

Each cycle adds and deletes a container with a new ID through the CNI plugin, on the two hosts in turn. The figures at
the end must be within 20 % of those of a second network after 1,000 cycles. The last cycles of the two networks are
interleaved, so that both are timed under the same load. The history is exempt: it has its own limit.
"""

from __future__ import annotations

import json
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from adapters.agent.runtimes.cni.install import BINARY_DIRECTORY, PLUGIN
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab
from adapters.shared.peer_name import JOURNAL_FILE
from bench.size import IS_SMALLEST, sized
from bench.start_up import memory_mb

CYCLES, FIRST_CYCLES = 20_000, 1_000
TIMED_CYCLES = 250
"""Each time is the median of this many final cycles."""
REST_S = sized(35, smallest=1)
"""Longer than addresses are reserved for exited containers, and than their announcements are repeated."""
GROWTH_MAX = 1.2
HISTORY = "history, kB"
HOSTS = ("A", "B")
LAB = """
[lab]
name = "{name}"
[[host]]
name = "A"
[[host]]
name = "B"
[[link]]
a = "A"
b = "B"
[[container]]
host = "A"
name = "c"
[[container]]
host = "B"
name = "c"
"""


def cycle(lab: Lab, number: int) -> tuple[float, float]:
    """Attach and detach one container; return both times in milliseconds."""
    host, container = HOSTS[number % len(HOSTS)], f"{number:064x}"
    if (number + 1) % FIRST_CYCLES == 0:
        print(f"{lab.file.name}: {number + 1} cycles", file=sys.stderr)
    return _cni_ms(lab, host, "ADD", container), _cni_ms(lab, host, "DEL", container)


@contextmanager
def aged_lab(name: str, cycles: int) -> Iterator[Lab]:
    """Start two hosts, and run some cycles."""
    text = LAB.format(name=f"{name}{os.getpid()}")
    with Lab(parse(text), text=text, say=lambda _: None) as lab:
        for number in range(cycles):
            cycle(lab, number)
        yield lab


def figures_of(lab: Lab, times_ms: Sequence[tuple[float, float]]) -> dict[str, float]:
    """Return the figures of both hosts together."""
    pids = list(lab_kernel.processes([lab.namespace(host) for host in HOSTS]))
    directories = [Path(lab.environment(host)["WEAVE_DATA_DIR"]) for host in HOSTS]

    def size_kb(name: str) -> float:
        return sum(path.stat().st_size for directory in directories for path in directory.glob(f"{name}*")) / 1000

    return {
        "memory, MB": sum(map(memory_mb, pids)),
        "file descriptors": sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids),
        "journal, kB": size_kb(JOURNAL_FILE),
        HISTORY: size_kb(HISTORY_FILE),
        "attach time, ms": statistics.median(attach for attach, _ in times_ms),
        "detach time, ms": statistics.median(detach for _, detach in times_ms),
    }


def _cni_ms(lab: Lab, host: str, command: str, container: str) -> float:
    program = BINARY_DIRECTORY / f"{PLUGIN}-{platform.machine()}"
    variables = {
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": container,
        "CNI_NETNS": str(lab.namespace(host, "c").path),
        "CNI_IFNAME": "eth0",
        "CNI_PATH": str(BINARY_DIRECTORY),
    }
    config = json.dumps({"cniVersion": "1.0.0", "name": "bench", "type": PLUGIN})
    argv, environment = lab.command(host, str(program)), {**lab.environment(host), **variables}
    begin = time.perf_counter()
    done = subprocess.run(argv, input=config, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return (time.perf_counter() - begin) * 1000


def main(arguments: list[str]) -> int:
    """Run the benchmark and print the figures. Return 1 if one has grown too much."""
    cycles = int(arguments[0]) if arguments else CYCLES
    first = min(FIRST_CYCLES, cycles // 2)
    timed = min(TIMED_CYCLES, first)
    with aged_lab("old", cycles - timed) as old, aged_lab("young", first - timed) as young:
        rounds = [(cycle(young, first - left), cycle(old, cycles - left)) for left in range(timed, 0, -1)]
        time.sleep(REST_S)
        start, end = map(figures_of, (young, old), zip(*rounds, strict=True))
    print(f"{'after cycles':20}{first:12}{cycles:12}")
    for name, before in start.items():
        print(f"{name:20}{before:12.1f}{end[name]:12.1f}{end[name] / before - 1:+10.0%}")
    has_grown = any(end[name] > GROWTH_MAX * before for name, before in start.items() if name != HISTORY)
    return int(has_grown and not IS_SMALLEST)


if __name__ == "__main__":
    if os.geteuid():
        sys.exit("bench.ageing_agents: network namespaces need root")
    sys.exit(main(sys.argv[1:]))
