"""Reads what weavenet's processes use from `/proc`, and what the activities have done so far."""

import os
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.chaos.hosts import PROCESSES
from tests.endurance.activity import Activity, Kind
from tests.endurance.growth import Sample, Usage
from tests.endurance.site import Site


@dataclass(frozen=True, slots=True)
class Sampler:
    """The processes that ran at the start. None may exit."""

    processes: dict[str, Path]
    activities: Sequence[Activity]

    def take(self, minute: float) -> Sample:
        """Return the present figures. Raises: AssertionError if a process has exited."""
        counts, cpu_s = Counter[Kind](), dict.fromkeys(Kind, 0.0)
        for activity in self.activities:
            counts[activity.kind] += activity.count
            cpu_s[activity.kind] += activity.cpu_s
        return Sample(minute, {name: _usage(name, path) for name, path in self.processes.items()}, counts, cpu_s)


def find_processes(site: Site) -> dict[str, Path]:
    """Return the directory in `/proc` of each process, by its host and role."""
    return {
        f"{host.name} {role}{f' {number + 1}' if number else ''}": host.namespace.root / "proc" / pid
        for host in site.hosts.values()
        for role in PROCESSES
        for number, pid in enumerate(host.pids(role))
    }


def _usage(name: str, process: Path) -> Usage:
    assert (process / "exe").exists(), f"the process '{name}' has exited"
    status = dict(re.findall(r"^(\w+):\s+(\d+)", (process / "status").read_text(), re.MULTILINE))
    user, system = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    return Usage(
        memory_mb=(int(status["RssAnon"]) + int(status.get("VmSwap", 0))) / 1024,
        descriptors=len(os.listdir(process / "fd")),
        threads=int(status["Threads"]),
        cpu_s=(int(user) + int(system)) / os.sysconf("SC_CLK_TCK"),
    )
