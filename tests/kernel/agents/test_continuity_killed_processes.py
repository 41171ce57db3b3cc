"""Kills each of an agent's processes in turn, and checks that the kernel keeps forwarding 1,000 packets per second."""

import os
import random
import re
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnkp{os.getpid()}"
TWO = lab_file(NAME, "AB", launch=consensus(2), containers=("A.a", "B.b"))
KILLS = int(os.environ.get("WEAVE_TEST_KILLS", "5"))
HANG_S = 5.0
"""Longer than the liveness timeout, so that the agent detects that its sleeve process hangs."""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as lab:
        for host in "AB":
            lab.attach(host, host.lower())
        eventually(lambda: uses_fastdp(lab))
        yield lab


@pytest.fixture
def pings(lab: Lab) -> Iterator[Pings]:
    address = lab.run("B.b", "ip", "-4", "-o", "addr", "show", "ethwe").stdout.split()[3].partition("/")[0]
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", address).returncode == 0)
    flow = Pings(str(lab.namespace("A", "a").path), address)
    flow.begin()
    time.sleep(0.3)
    yield flow
    flow.end()
    assert flow.sent > 1_000
    assert flow.lost == 0


def uses_fastdp(lab: Lab) -> bool:
    """Return whether both hosts, and not only one, report fastdp."""
    outputs = [lab.run(host, "weave", "status", "connections", timeout_s=TIMEOUT_S).stdout for host in "AB"]
    return all(re.search(r"established +unencrypted +fastdp", text) for text in outputs)


def processes(lab: Lab) -> dict[int, str]:
    """Return the command lines of B's agent and its helper processes, by PID."""
    cmdlines = {}
    for pid in lab_kernel.processes([lab.namespace("B")]):
        try:
            cmdline = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode()
        except FileNotFoundError:
            # The process has exited since it was listed.
            continue
        if " -m " in cmdline:
            cmdlines[pid] = cmdline
    return cmdlines


def test_fastdp_loses_no_packets_when_any_weavenet_process_is_killed(lab: Lab, pings: Pings) -> None:
    rng = random.Random(NAME)
    count = len(processes(lab))
    assert count >= 3, "expected the agent, the sleeve and the DNS server"
    for _ in range(KILLS):
        agent = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")
        pid = rng.choice(sorted(processes(lab)))
        os.kill(pid, signal.SIGKILL)
        eventually(lambda pid=pid: not agent_process.is_alive(pid))  # type: ignore[misc]  # binds the loop's pid
        if pid == agent:
            lab.launch("B")
        eventually(lambda: len(processes(lab)) >= count)
    eventually(lambda: uses_fastdp(lab))


def test_fastdp_loses_no_packets_while_the_sleeve_process_hangs(lab: Lab, pings: Pings) -> None:
    hung = next(pid for pid, cmdline in processes(lab).items() if "datapath.sleeve" in cmdline)
    os.kill(hung, signal.SIGSTOP)
    time.sleep(HANG_S)
    eventually(lambda: not agent_process.is_alive(hung))
    eventually(lambda: uses_fastdp(lab))
