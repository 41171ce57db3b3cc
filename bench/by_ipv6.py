"""Compares the CPU cost of the kernel datapath (VXLAN) on an IPv6 underlay and on an IPv4 underlay.

    python -m bench.by_ipv6 [ROUNDS]    # as root

Each round measures three pairs of hosts in turn: weavenet over IPv4, weavenet over IPv6, and a baseline without an
overlay. `cost.c` measures the CPU time per 64-byte UDP datagram and per KiB of TCP. The output shows the median of each
cost, and the median of its per-round ratio to the baseline.
"""

import json
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from bench.networks import Network, _native, compile_c, network_of, sh

ROUNDS = 15
DATAGRAMS, STREAM_MIB = 40_000, 400
ADDRESSES = {"A": "fd00:6783::a", "B": "fd00:6783::b"}


def lab_text(name: str, *, is_ipv6: bool) -> str:
    """Return the lab file for two hosts, A and B, with one container each."""
    lines = [f'[lab]\nname = "bench-{name}"']
    for host, other in (("A", "B"), ("B", "A")):
        lines.append(f'[[host]]\nname = "{host}"')
        if is_ipv6:
            device = f"to-{other}"
            setup = [f"ip -4 addr flush dev {device}", f"ip addr add {ADDRESSES[host]}/64 dev {device} nodad"]
            lines.append(f"peers = []\nlaunch = {json.dumps([ADDRESSES[other]])}\nsetup = {json.dumps(setup)}")
    lines.append('[[link]]\na = "A"\nb = "B"')
    lines += [f'[[container]]\nhost = "{host}"\nname = "{host.lower()}"\nattach = true' for host in "AB"]
    return "\n".join(lines)


def main() -> int:
    """Run the benchmark and print the results."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS
    costs: dict[tuple[str, str], list[float]] = {}
    with ExitStack() as stack:
        program = compile_c("cost", Path(stack.enter_context(tempfile.TemporaryDirectory())))
        paths = [_native()]
        for host, _ in paths[0].cables:
            stack.callback(sh, "ip", "netns", "del", host)
            stack.callback(sh, "ip", "netns", "del", f"{host}c")
        for name in ("ipv4", "ipv6"):
            text = lab_text(name, is_ipv6=name == "ipv6")
            paths.append(network_of(stack.enter_context(Lab(parse(text), text=text)), name, "B"))
        for _ in range(rounds):
            for path in paths:
                for kind, amount in (("udp", DATAGRAMS), ("tcp", STREAM_MIB)):
                    costs.setdefault((path.name, kind), []).append(cost(program, path, kind, amount))
    for kind, unit in (("udp", "datagram"), ("tcp", "KiB")):
        for path in paths:
            ratios = [spent / bare for spent, bare in zip(costs[path.name, kind], costs["native", kind], strict=True)]
            median = statistics.median(costs[path.name, kind])
            print(f"{path.name:8}{median:9.1f} ns per {unit:9}{statistics.median(ratios):6.2f}× the baseline")
    return 0


def cost(program: Path, path: Network, kind: str, amount: int) -> float:
    """Return the CPU time in nanoseconds, per datagram or per KiB."""
    command = (str(program), path.source, path.target, path.address, kind, str(amount))
    return float(subprocess.run(command, capture_output=True, text=True, check=True).stdout)


if __name__ == "__main__":
    sys.exit(main())
