"""Measures a network of many real agents: join time, idle overhead, ARP traffic, and time to open a direct path.

    python -m bench.many_agents HOSTS
    python -m bench.many_agents HOSTS WEAVE    start with the older `weave` executable WEAVE, then upgrade during a ping

The hosts are network namespaces on one bridge, and each is launched with the first host as its only peer. The benchmark
needs root and more than 32 hosts. All hosts share this machine's ARP table, so `net.ipv4.neigh.default.gc_thresh3` must
be at least HOSTS squared. `bench.control_plane` measures the CPU time of joins and stalls.
"""

import json
import re
import signal
import sys
import time
from collections.abc import Callable

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from bench.idle import QUIET_S, SECONDS, processes, processor_ns, sent_bytes
from bench.switched_hosts import WAIT_MAX_S, lab_text, seconds_until
from core.mesh.connections.direct_paths import BUSY_MS

CONTAINERS = 10
"""Only this many hosts get a container, which keeps the run short."""


def run(lab: Lab, host: str, *args: str) -> str:
    """Run a command, which must succeed, and return its standard output."""
    done = lab.run(host, *args, timeout_s=WAIT_MAX_S)
    assert done.returncode == 0, f"{host}: {' '.join(args)}: {done.stderr}"
    return done.stdout


def neighbours(lab: Lab, host: str) -> list[str]:
    """Return the hosts to which a host has a direct path."""
    return re.findall(r"established .* \S+\((h\d+)\)", run(lab, host, "weave", "status", "connections"))


def routes(lab: Lab, host: str) -> int:
    """Return the number of hosts to which a host has a route, including itself."""
    return len(json.loads(run(lab, host, "weave", "report"))["Router"]["UnicastRoutes"])


def ping_all(lab: Lab, host: str, addresses: dict[str, str]) -> None:
    """From a host's container, resolve each address with ARP, and ping it until it replies."""
    pings = (f"until ping -qc1 -W3 {address}; do :; done" for address in addresses.values())
    run(lab, f"{host}.c", "sh", "-c", "; ".join(("ip neigh flush all", *pings)))


def print_arp_cost(lab: Lab, addresses: dict[str, str]) -> None:
    """Have one container resolve all others with ARP, and count the frames that a bystander receives."""
    *_, bystander, client = addresses

    def received() -> int:
        shown = json.loads(run(lab, f"{bystander}.c", "ip", "-s", "-j", "link", "show", "ethwe"))
        return int(shown[0]["stats64"]["rx"]["packets"])

    # Warm up: an upgraded host has not seen the gratuitous ARPs of running containers.
    ping_all(lab, client, addresses)
    time.sleep(2 * BUSY_MS / 1_000)
    before = received()
    ping_all(lab, client, addresses)
    print(
        f"a container pings {len(addresses) - 1} others: one of them receives {received() - before} frames", flush=True
    )


def under_pings(lab: Lab, host: str, address: str, action: Callable[[], str]) -> None:
    """Run an action during a ping from a host's container, and print its result and the ping statistics."""
    with lab.start(f"{host}.c", "ping", "-q", "-i", "0.05", address) as pings:
        try:
            text = action()
        finally:
            pings.send_signal(signal.SIGINT)
        print(f"{text}; {re.findall(r'[0-9]+ packets.* received', pings.communicate()[0])[0]}", flush=True)


def print_idle_cost(lab: Lab, hosts: list[str]) -> None:
    """Wait until the network is idle, then print the CPU usage and traffic per host."""
    time.sleep(QUIET_S)
    pids = [pid for host in hosts for _, pid in processes(lab, host)]

    def totals() -> tuple[float, int, int]:
        return time.monotonic(), sum(map(processor_ns, pids)), sum(sent_bytes(lab, host) for host in hosts)

    before = totals()
    time.sleep(SECONDS)
    span_s, used_ns, size = (now - then for now, then in zip(totals(), before, strict=True))
    counts, share = [len(neighbours(lab, host)) for host in hosts], span_s * len(hosts)
    cost = f"{used_ns / share / 1e7:.2f} % of a CPU, {size / share / 1000:.1f} kB/s"
    print(f"an idle host: {min(counts)} to {max(counts)} connections, {cost}", flush=True)


def main(count: int, weave: str = "weave") -> None:
    """Run the benchmark and print the results."""
    hosts = [f"h{number}" for number in range(1, count + 1)]
    text = lab_text(hosts)
    with Lab(parse(text), text=text, say=lambda _: None) as lab:
        began_s = time.monotonic()
        for host in hosts:
            run(lab, host, weave, *lab.launch_command(host)[1:], "--no-dns", *(["198.19.0.1"] if host != "h1" else ()))
        launched_s = time.monotonic() - began_s
        took_s = seconds_until(lambda: all(routes(lab, host) == count for host in reversed(hosts)))
        print(f"{count} hosts launched in {launched_s:.0f} s; all had all routes within {took_s:.0f} s", flush=True)
        addresses = {host: lab.attach(host, "c") for host in (*hosts[:-1][: CONTAINERS - 1], hosts[-1])}
        first, last = addresses["h1"], hosts[-1]
        print_idle_cost(lab, hosts)
        print_arp_cost(lab, addresses)
        if weave != "weave":
            under_pings(
                lab, last, first, lambda: f"{len([run(lab, host, 'weave', 'upgrade') for host in hosts])} upgraded"
            )
            print_idle_cost(lab, hosts)
            print_arp_cost(lab, addresses)
        far = next((host for host in addresses if host not in ("h1", last, *neighbours(lab, last))), None)
        if far is None:
            print("the hosts with containers are already neighbours, so no direct path is opened")
            return

        def open_path() -> str:
            took_s = seconds_until(lambda: far in neighbours(lab, last))
            run(lab, far, "weave", "upgrade", "--force")
            seconds_until(lambda: far in neighbours(lab, last))
            return f"a direct path after {took_s:.1f} s, and again after a restart"

        under_pings(lab, last, addresses[far], open_path)


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])
