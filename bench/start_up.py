"""Measures how long `weave launch`, `status` and `attach` take, and the memory and CPU usage of an idle host.

    python -m bench.start_up [ROUNDS [docker]]

The host is a network namespace without peers. With `docker`, it also runs the Docker proxy and the Docker plugin; no
Docker daemon is needed. Each command's CPU time is reported too, because it depends less on other load than the elapsed
time does. Memory is the size of the processes' distinct resident pages.

With version 0.16, on the machine of `docs/reference/figures.md`, an idle host without Docker took 100 MiB and 0.1% of
one core.
"""

import os
import resource
import statistics
import sys
import tempfile
import time

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from bench.idle import processor_ns
from bench.resident_pages import distinct_mib
from bench.size import sized

ROUNDS = 7
QUIET_S, IDLE_S = sized((20.0, 20.0), smallest=(1.0, 1.0))
LAB = """
[lab]
name = "startup{pid}"
launch = ["--ipalloc-init", "consensus=1"{more}]
[[host]]
name = "A"
[[container]]
host = "A"
name = "a1"
"""
DOCKER = (
    ', "--proxy", "--plugin", "--docker-api", "unix://{directory}/docker.sock", "-H", "unix://{directory}/proxy.sock"'
)


def taken_ms(lab: Lab, *args: str) -> tuple[float, float]:
    """Run a command on the host, which must succeed. Return its elapsed time and CPU time."""
    before, begin = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
    done = lab.run("A", *args)
    took, after = time.perf_counter() - begin, resource.getrusage(resource.RUSAGE_CHILDREN)
    assert done.returncode == 0, done.stderr
    return took * 1000, (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000


def launched_ms(lab: Lab) -> tuple[float, float]:
    """Launch an agent. Return the command's elapsed time, and the CPU time of all processes up to then."""
    lab.run("A", "weave", "reset", "--force")
    took, spent = taken_ms(lab, *lab.launch_command("A"))
    return took, spent + sum(map(processor_ns, lab_kernel.processes([lab.namespace("A")]))) / 1e6


def attached_ms(lab: Lab, path: str) -> tuple[float, float]:
    """Detach a container and attach it again. Return the elapsed time and CPU time of the attach."""
    lab.run("A", "weave", "detach", path)
    return taken_ms(lab, "weave", "attach", path)


def shown(name: str, taken: list[tuple[float, float]]) -> str:
    """Format the median elapsed time and CPU time."""
    took, spent = (statistics.median(column) for column in zip(*taken, strict=True))
    return f"{name}: {took:.0f} ms, {spent:.0f} ms of CPU time"


def main(arguments: list[str]) -> int:
    """Run the benchmark and print the results."""
    rounds = int(arguments[0]) if arguments else ROUNDS
    with tempfile.TemporaryDirectory() as directory:
        text = LAB.format(pid=os.getpid(), more=DOCKER.format(directory=directory) if "docker" in arguments else "")
        with Lab(parse(text), text=text, say=lambda _: None) as lab:
            path = str(lab.namespace("A", "a1").path)
            print(shown("weave launch", [launched_ms(lab) for _ in range(rounds)]), flush=True)
            print(shown("weave status", [taken_ms(lab, "weave", "status") for _ in range(rounds)]), flush=True)
            print(shown("weave attach", [attached_ms(lab, path) for _ in range(rounds)]), flush=True)
            time.sleep(QUIET_S)
            pids = lab_kernel.processes([lab.namespace("A")])
            print(f"memory: {distinct_mib(pids):.0f} MiB in {len(pids)} processes")
            before = sum(map(processor_ns, pids))
            time.sleep(IDLE_S)
            print(f"idle: {(sum(map(processor_ns, pids)) - before) / IDLE_S / 1e7:.3f} % of a CPU")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
