"""Measures the overhead of an idle host in a full mesh: CPU time per process, and bytes sent per second.

    python -m bench.idle [HOSTS] [SECONDS]

All hosts are network namespaces on this machine. They share its CPUs, but the result counts the CPU time of each
process, so it does not depend on that sharing. The targets per host are 10 kB/s and 0.3 % of a CPU with 20 hosts, and
50 kB/s and 1 % with 100 hosts.
"""

import itertools
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from bench.size import sized

HOSTS, SECONDS = sized((5, 20.0), smallest=(2, 2.0))
CONNECTED_MAX_S = 180.0
QUIET_S = sized(45.0, smallest=1.0)
"""Delay after the last connection is established, because new connections are probed more often."""


def lab_text(count: int, *launch: str) -> str:
    """Return the lab file for a full mesh of hosts."""
    names = [f"h{number}" for number in range(1, count + 1)]
    options = json.dumps(["--no-dns", "--ipalloc-init", f"consensus={count}", *launch])
    lines = ["[lab]", f'name = "idle{os.getpid()}"', f"launch = {options}"]
    lines += [f'[[host]]\nname = "{name}"' for name in names]
    lines += [f'[[link]]\na = "{one}"\nb = "{other}"' for one, other in itertools.combinations(names, 2)]
    return "\n".join(lines)


def processes(lab: Lab, host: str) -> Iterator[tuple[str, int]]:
    """Yield the role and PID of each process in a host's network namespace."""
    inode = os.stat(lab.namespace(host).path).st_ino
    for directory in Path("/proc").glob("[0-9]*"):
        try:
            if os.stat(directory / "ns/net").st_ino == inode:
                argv = (directory / "cmdline").read_text().split("\0")
                yield ("worker" if "datapath.sleeve" in argv else Path(argv[1]).name or "agent"), int(directory.name)
        except OSError:
            # The process has exited.
            continue


def processor_ns(pid: int) -> int:
    """Return the CPU time that a process has used, summed over its threads."""
    return sum(int((task / "schedstat").read_text().split()[0]) for task in Path(f"/proc/{pid}/task").iterdir())


def sent_bytes(lab: Lab, host: str) -> int:
    """Return the number of bytes that a host has sent on its underlay links."""
    shown = json.loads(lab.run(host, "ip", "-s", "-j", "link", "show").stdout)
    return sum(link["stats64"]["tx"]["bytes"] for link in shown if link["ifname"].startswith("to-"))


def connected_s(lab: Lab, count: int) -> float:
    """Wait until every host has a fastdp connection to every other, and return how many seconds that took."""
    begin = time.monotonic()
    waiting = [host.name for host in lab.file.hosts]
    while waiting and time.monotonic() - begin < CONNECTED_MAX_S:
        shown = lab.run(waiting[0], "weave", "status", "connections").stdout
        if shown.count(" fastdp ") >= count - 1:
            waiting.pop(0)
        else:
            time.sleep(0.2)
    return time.monotonic() - begin


def main(arguments: list[str]) -> int:
    """Run the benchmark and print the results."""
    count = int(arguments[0]) if arguments else HOSTS
    seconds = float(arguments[1]) if len(arguments) > 1 else SECONDS
    text = lab_text(count, *arguments[2:])
    with Lab(parse(text), text=text, say=lambda _: None) as lab:
        print(f"{count} hosts: connected {connected_s(lab, count):.1f} s after the last launch", flush=True)
        time.sleep(QUIET_S)
        hosts = [host.name for host in lab.file.hosts]
        daemons = {host: tuple(processes(lab, host)) for host in hosts}
        before = {host: (sent_bytes(lab, host), [processor_ns(pid) for _, pid in daemons[host]]) for host in hosts}
        begin = time.monotonic()
        time.sleep(seconds)
        sizes, times = [], {}
        for host in hosts:
            size, used = before[host]
            sizes.append(sent_bytes(lab, host) - size)
            for (kind, pid), ns in zip(daemons[host], used, strict=True):
                times.setdefault(kind, []).append(processor_ns(pid) - ns)
        span_s = time.monotonic() - begin
    print(f"sent by each host: {sum(sizes) / count / span_s / 1000:.2f} kB/s")
    for kind, samples in times.items():
        print(f"CPU usage of each {kind}: {sum(samples) / count / span_s / 1e7:.3f} %")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
