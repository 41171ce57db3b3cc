"""Measures what matters on a small server: memory, and the disk writes that other hosts' containers cause.

    python -m bench.small_host

Two hosts with Docker run README's commands. One starts containers, and the other is measured. Its state is in a
directory under /var/tmp, which must be on a disk.

The processes share pages, so their own sizes add up to more than the total in `docs/reference/figures.md`: agent 86
MiB, Docker plugin 25, Docker proxy 25, DNS server 21, and sleeve 21. Most of that is imported Python code. The writes
exclude the file system's own journal.
"""

import os
import re
import tempfile
import time
from collections import Counter
from pathlib import Path

from bench.docker_dns import WEAVE, Host, docker_host
from bench.networks import sh
from bench.peers import UNDER
from bench.resident_pages import distinct_mib
from bench.size import sized

CONTAINERS = sized(20, smallest=1)
PAUSE_S = 1.0
"""After each start and each exit. Faster changes would share transactions."""
QUIET_S = sized(15.0, smallest=1.0)
MAPS_SHOWN = 6
MEMORY_TARGET_MIB, WRITTEN_TARGET_KB = 140, 100


def small_host_figures() -> dict[str, float]:
    """Measure the host, and print the parts of its memory."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as disk, docker_host() as busy, docker_host() as measured:
        run_on(measured, "sh", "-ec", f"mkdir -m 700 /var/lib/weave; mount --bind {disk} /var/lib/weave")
        connect(busy, measured, WEAVE)
        for host in (busy, measured):
            host.docker("POST", f"{host.create(f'resident{host.pid}', 'sleep', '100000')}/start")
        time.sleep(QUIET_S)
        processes = weave_processes(measured)
        written = _written_by_containers(busy, tuple(processes))
        memory = {f"{name} ({pid})": distinct_mib((pid,)) for pid, name in processes.items()}
        resident = distinct_mib(processes)
        maps = _maps_mib(tuple(processes))
    for parts in (memory, dict(sorted(maps.items(), key=lambda item: -item[1])[:MAPS_SHOWN])):
        print("  " + ", ".join(f"{name}: {size:.1f} MiB" for name, size in parts.items()), flush=True)
    return {"host_resident_mib": resident, "host_maps_mib": sum(maps.values()), **written}


def small_host_lines(figures: dict[str, float]) -> list[str]:
    """Format the results."""
    return [
        f"host with Docker and encryption: {figures['host_resident_mib']:.0f} MiB of distinct resident pages and "
        f"{figures['host_maps_mib']:.0f} MiB of eBPF maps (target ≤ {MEMORY_TARGET_MIB} together)",
        f"start and exit of a container on another host: {figures['written_kb']:.0f} kB written "
        f"(target ≤ {WRITTEN_TARGET_KB}); {figures['dirtied_kb']:.0f} kB of the page cache dirtied",
    ]


def connect(first: Host, second: Host, weave: str) -> None:
    """Join two hosts into an encrypted network with the command `weave`."""
    sh("ip", *f"link add up0 netns {first.pid} type veth peer name up0 netns {second.pid}".split())
    for number, host in enumerate((first, second), 1):
        run_on(host, "sh", "-ec", f"hostname host{number}; ip addr add {UNDER}.{number}/24 dev up0; ip link set up0 up")
    run_on(first, weave, "launch", "--secure", "--name", "02:00:00:00:00:01")
    token = run_on(first, weave, "token", f"{UNDER}.1").split()[-1]
    run_on(second, weave, "launch", "--name", "02:00:00:00:00:02", "--join", token)


def _written_by_containers(busy: Host, pids: tuple[int, ...]) -> dict[str, float]:
    """Return the kB per container that the processes pass to write(2), and that they dirty in the page cache."""
    before = _io_counters(pids)
    for _ in range(CONTAINERS):
        container = busy.create("brief", "sleep", str(PAUSE_S))
        busy.docker("POST", f"{container}/start")
        busy.docker("POST", f"{container}/wait")
        busy.docker("DELETE", container)
        time.sleep(PAUSE_S)
    added = _io_counters(pids) - before
    return {"written_kb": added["wchar"] / CONTAINERS / 1000, "dirtied_kb": added["write_bytes"] / CONTAINERS / 1000}


def _io_counters(pids: tuple[int, ...]) -> Counter[str]:
    total: Counter[str] = Counter()
    for pid in pids:
        total.update(
            {name: int(value) for name, value in re.findall(r"(\w+): (\d+)", Path(f"/proc/{pid}/io").read_text())}
        )
    return total


def weave_processes(host: Host) -> dict[int, str]:
    """Return the Python module of each of weavenet's processes on a host, by PID."""
    namespace, processes = os.readlink(f"/proc/{host.pid}/ns/pid"), {}
    for directory in Path("/proc").glob("[0-9]*"):
        try:
            argv = (directory / "cmdline").read_text().split("\0")
            if "-m" in argv and os.readlink(directory / "ns/pid") == namespace:
                processes[int(directory.name)] = argv[argv.index("-m") + 1]
        except OSError:
            # The process has exited.
            continue
    return processes


def _maps_mib(pids: tuple[int, ...]) -> dict[str, float]:
    """Return the kernel memory of the eBPF maps that the processes have open. Before Linux 6.4 it is an estimate."""
    sizes: dict[str, float] = {}
    for file in (file for pid in pids for file in Path(f"/proc/{pid}/fdinfo").iterdir()):
        try:
            info = dict(re.findall(r"(\w+):\s+(\S+)", file.read_text()))
        except FileNotFoundError:
            # The descriptor was closed.
            continue
        if "map_id" in info:
            name = f"map {info['map_id']} (type {info['map_type']}, {info['max_entries']} entries)"
            sizes[name] = int(info["memlock"]) / (1 << 20)
    return sizes


def run_on(host: Host, *args: str) -> str:
    """Run a command that must succeed, and return its output."""
    result = host.run(*args)
    if result.returncode:
        raise RuntimeError(f"{args[0]} {args[1]}: {result.stderr.decode().strip()}")
    return result.stdout.decode()


if __name__ == "__main__":
    print("\n".join(small_host_lines(small_host_figures())))
