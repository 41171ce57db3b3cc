"""Stalls all weavenet processes on one or all hosts, while the kernel forwards 1,000 packets per second."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("waits for the timeouts of real agents"), NEEDS_PRIVILEGES]
HOSTS = "ABC"
TRIANGLE = lab_file(
    f"wnst{os.getpid()}", HOSTS, launch=consensus(3), links=("AB", "BC", "AC"), containers=("A.a", "B.b")
)


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TRIANGLE) as lab:
        for host in "AB":
            lab.attach(host, host.lower())
        yield lab


@pytest.fixture(autouse=True)
def no_ping_is_lost(lab: Lab) -> Iterator[None]:
    address = lab.run("B.b", "ip", "-4", "-o", "addr", "show", "ethwe").stdout.split()[3].partition("/")[0]
    eventually(lambda: is_full_mesh(lab))
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", address).returncode == 0)
    pings = Pings(str(lab.namespace("A", "a").path), address)
    pings.begin()
    yield
    pings.end()
    assert pings.sent > 1_000
    assert sorted(pings.unanswered) == []


def connections(lab: Lab, host: str) -> str:
    return lab.run(host, "weave", "status", "connections", timeout_s=TIMEOUT_S).stdout


def is_full_mesh(lab: Lab) -> bool:
    return all(connections(lab, host).count(" fastdp ") == len(HOSTS) - 1 for host in HOSTS)


@contextmanager
def stalled(lab: Lab, hosts: str) -> Iterator[None]:
    pids = lab_kernel.processes([lab.namespace(host) for host in hosts])
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_no_packet_is_lost_when_all_hosts_stall_beyond_the_probe_timeout(lab: Lab) -> None:
    with stalled(lab, HOSTS):
        time.sleep(9)
    time.sleep(3)
    eventually(lambda: is_full_mesh(lab))


def test_no_packet_is_lost_when_one_host_stalls_until_it_is_disconnected(lab: Lab) -> None:
    with stalled(lab, "B"):
        time.sleep(25)
        eventually(lambda: "(B)" not in connections(lab, "A"))
    eventually(lambda: is_full_mesh(lab))
