"""Measures the CPU time of the checks that an agent repeats every second for its exports.

    python -m bench.export_checks    # as root

Each is measured with little to check and with much, in one network namespace.
"""

import contextlib
import os
import resource
import socket
import statistics
import time
from collections.abc import Callable

from adapters.shared.host_network import SOCKETS, listening_on
from bench.networks import PREFIX, remove_hosts, sh
from bench.size import sized
from core.services.health_checks import ReturnPath
from datapath.firewall import return_path
from datapath.netns import opened

ROUNDS, OTHER_SOCKETS = sized(21, smallest=1), sized(10_000, smallest=100)
NAME, CIDR, FIRST_PORT = f"{PREFIX}checks", "10.32.0.7/12", 20_000
NETNS = f"/run/netns/{NAME}"
NETWORK = f"""
ip netns add {NAME}; ip -n {NAME} link add ethwe up type veth peer other
ip -n {NAME} link set other up; ip -n {NAME} address add {CIDR} dev ethwe
"""


def main() -> None:
    """Print the medians and their ratios."""
    try:
        sh("sh", "-ec", NETWORK)
        few_ms, many_ms = _return_paths_ms(10), _return_paths_ms(100)
        print(f"return paths of 100 UDP exports: {many_ms:.1f} ms, {many_ms / few_ms:.2f} of those of 10")
        own_ms, proc_ms = _port_search_ms()
        print(f"a port among {OTHER_SOCKETS} UDP sockets: {own_ms:.1f} ms, {own_ms / proc_ms:.3f} of reading /proc")
    finally:
        remove_hosts()


def _return_paths_ms(count: int) -> float:
    ports = range(FIRST_PORT, FIRST_PORT + count)
    paths = [ReturnPath(NETNS, NAME, CIDR, "7e:00:00:00:00:01", "10.32.0.1", port) for port in ports]
    for result in return_path.ensure(NETNS, paths):
        assert not result.why, result.why
    return _cpu_ms(lambda: return_path.ensure(NETNS, paths))


def _port_search_ms() -> tuple[float, float]:
    """Return the time of the agent's search, and of reading the kernel's list once. This enters the namespace."""
    with opened(NETNS) as fd:
        os.setns(fd, os.CLONE_NEWNET)
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with contextlib.ExitStack() as stack:
        for _ in range(OTHER_SOCKETS):
            stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("", 0))
        return _cpu_ms(lambda: listening_on([("udp", FIRST_PORT)])), _cpu_ms((SOCKETS / "udp").read_bytes)


def _cpu_ms(check: Callable[[], object]) -> float:
    times_s = []
    for _ in range(ROUNDS):
        start_s = time.process_time()
        check()
        times_s.append(time.process_time() - start_s)
    return 1000 * statistics.median(times_s)


if __name__ == "__main__":
    main()
