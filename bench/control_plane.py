"""The cost of the control plane, with real agents: forming a network, idling, one more join, and recovery from a stall.

    python -m bench.control_plane HOSTS [PHASE...]

The phases are `idle`, `stall` and `join`; the default is all. The network is always formed first, two hosts at a time.
Needs root. A size that does not fit into this machine is skipped. If `WEAVE_NET_DIR` contains Weave Net's router
`weaver`, that is measured as well, without its fast datapath.

CPU times include all of a host's processes, and the programs that they run. If all hosts share two CPUs, the time to
form a network is about half of their total CPU time.
"""

import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from bench.size import sized
from bench.switched_hosts import SwitchedHosts, Usage, shortage, switched_hosts

Results = dict[str, float]
SIZES = sized(
    {10: ("idle", "join"), 40: ("idle", "stall", "join"), 100: ("idle", "stall", "join")},
    smallest={3: ("idle", "stall", "join")},
)
"""The network sizes that `make bench` measures, and their phases."""
SETTLE_S, IDLE_S = sized((40.0, 20.0), smallest=(1.0, 2.0))
STALL_S = sized(45.0, smallest=2.0)
RECOVERY_S = sized(30.0, smallest=1.0)
"""Recovery CPU time is counted until this long after the hosts have reconverged."""
JOINS, JOIN_S = sized((2, 10.0), smallest=(1, 1.0))
"""The number of hosts that join one after the other, and how long each of them is observed."""
ROWS = (
    ("form_s", "until the hosts are one network", "s"),
    ("form_cpu_s", "CPU time per host for that", "s"),
    ("idle_cpu_percent", "idle host: CPU", "%"),
    ("idle_kb_per_s", "idle host: traffic sent", "kB/s"),
    ("recover_s", f"after all hosts stall for {STALL_S:.0f} s: one network again", "s"),
    ("recover_cpu_s", "CPU time per host for that recovery", "s"),
    ("pings_lost", "pings lost around that stall", ""),
    ("join_cpu_ms", "CPU time of one join for an existing host", "ms"),
)


def control_plane_results(sizes: dict[int, tuple[str, ...]]) -> dict[str, Results]:
    """Measure the phases of each network size, and return the results by column title."""
    directory = os.environ.get("WEAVE_NET_DIR")
    programs = {"weavenet": "", **({"Weave Net": str(Path(directory, "weaver").absolute())} if directory else {})}
    return {
        f"{name}, {count} hosts": _measure(count, phases, weaver)
        for count, phases in sizes.items()
        for name, weaver in programs.items()
    }


def control_plane_table(columns: dict[str, Results]) -> str:
    """Format the results as a table."""
    lines = [" " * 52 + "".join(f"{title:>22}" for title in columns)]
    for key, title, unit in ROWS:
        cells = (f"{results[key]:.3g} {unit}".strip() if key in results else "" for results in columns.values())
        lines.append(f"{title:<52}" + "".join(f"{cell:>22}" for cell in cells))
    return "\n".join(lines)


def _measure(count: int, phases: Iterable[str], weaver: str) -> Results:
    if why := shortage(count + JOINS):
        print(f"  {count} hosts are not measured: {why}", flush=True)
        return {}
    with switched_hosts(count + JOINS, weaver) as hosts:
        results = _form(hosts, count)
        time.sleep(SETTLE_S)
        for phase in phases:
            results |= PHASES[phase](hosts)
    return results


def _form(hosts: SwitchedHosts, count: int) -> Results:
    before = hosts.usage()
    hosts.launch(1)
    while len(hosts.launched) < count:
        hosts.launch(min(2, count - len(hosts.launched)))
    hosts.await_one_network()
    used = hosts.usage() - before
    return {"form_s": used.seconds, "form_cpu_s": _cpu_s_per_host(f"forming {count} hosts", used, count)}


def _idle(hosts: SwitchedHosts) -> Results:
    count, before = len(hosts.launched), hosts.usage()
    time.sleep(IDLE_S)
    used = hosts.usage() - before
    return {
        "idle_cpu_percent": _cpu_s_per_host("idle", used, count) / used.seconds * 100,
        "idle_kb_per_s": used.sent_bytes / count / used.seconds / 1000,
    }


def _stall(hosts: SwitchedHosts) -> Results:
    if hosts.weaver:
        # Without its fast datapath, a stalled router forwards nothing.
        return _recover(hosts)
    lab, first, last = hosts.lab, hosts.launched[0], hosts.launched[-1]
    lab.attach(first, "c")
    address = lab.attach(last, "c")
    assert lab.run(f"{first}.c", "ping", "-c1", "-w30", address).returncode == 0, "the containers cannot communicate"
    with lab.start(f"{first}.c", "ping", "-q", "-i", "0.1", address) as pings:
        try:
            time.sleep(15)
            results = _recover(hosts)
        finally:
            pings.send_signal(signal.SIGINT)
        output = pings.communicate()[0]
    sent, received = re.findall(r"(\d+) packets transmitted, (\d+) received", output)[0]
    return {**results, "pings_lost": int(sent) - int(received)}


def _recover(hosts: SwitchedHosts) -> Results:
    before = hosts.usage()
    hosts.stall(hosts.launched, STALL_S)
    resumed_s = time.monotonic()
    # If agents time out their neighbours, their status takes a moment to reflect that.
    time.sleep(5)
    hosts.await_one_network()
    recover_s = time.monotonic() - resumed_s
    time.sleep(RECOVERY_S)
    used = hosts.usage() - before
    return {"recover_s": recover_s, "recover_cpu_s": _cpu_s_per_host("recovery", used, len(hosts.launched))}


def _join(hosts: SwitchedHosts) -> Results:
    """Measure the CPU time of existing hosts while others join, including their idle cost during that time."""
    existing = tuple(hosts.launched)
    before = hosts.usage(existing)
    for _ in range(JOINS):
        hosts.launch(1)
        time.sleep(JOIN_S)
    used = hosts.usage(existing) - before
    hosts.await_one_network()
    return {"join_cpu_ms": _cpu_s_per_host(f"{JOINS} joins", used, len(existing)) / JOINS * 1000}


def _cpu_s_per_host(phase: str, used: Usage, count: int) -> float:
    """Return the CPU time per host, and print each program's share of it."""
    shares = ", ".join(f"{program} {cpu_s / count:.3f} s" for program, cpu_s in used.cpu_s.items() if cpu_s)
    print(f"  {phase}: {used.seconds:.0f} s; CPU time per host: {shares}", flush=True)
    return sum(used.cpu_s.values()) / count


PHASES: dict[str, Callable[[SwitchedHosts], Results]] = {"idle": _idle, "stall": _stall, "join": _join}

if __name__ == "__main__":
    print(control_plane_table(control_plane_results({int(sys.argv[1]): tuple(sys.argv[2:] or PHASES)})))
