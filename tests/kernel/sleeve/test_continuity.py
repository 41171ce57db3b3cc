"""Tests that the sleeve (the userspace transport) loses no packets while an agent is upgraded, or killed and restarted.

With a password, the sleeve carries all traffic on kernels without ESP. On kernels with ESP, the test disables VXLAN.
"""

import os
import re
import signal
import time
from collections.abc import Callable, Iterator

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnsc{os.getpid()}"
PASSWORD = f"correct-horse-{os.getpid()}"
THREE = lab_file(
    NAME,
    "ABC",
    launch=("--password", PASSWORD, "--no-fastdp", "--no-discovery", "--no-dns"),
    containers=("A.a", "B.b", "C.c"),
)
"""Frames between A and C are relayed by B, whose agent is replaced."""
SENT_MIN = 1_000
"""The minimum number of packets that must be sent during the test."""
AFTER_S = 12.0
"""Longer than old tunnels are kept after a handover."""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(THREE) as lab:
        for host in "ABC":
            lab.attach(host, host.lower())
        eventually(lambda: all(reaches(lab, "A.a", target) for target in ("B.b", "C.c")))
        yield lab


def address(lab: Lab, location: str) -> str:
    match = re.search(r"inet (10\.\d+\.\d+\.\d+)/", lab.run(location, "ip", "-4", "addr", "show", "ethwe").stdout)
    assert match
    return match[1]


def reaches(lab: Lab, source: str, target: str) -> bool:
    return lab.run(source, "ping", "-c1", "-W1", "-q", address(lab, target)).returncode == 0


def connections(lab: Lab) -> str:
    return lab.run("B", "weave", "status", "connections", timeout_s=TIMEOUT_S).stdout


def upgrade(lab: Lab) -> None:
    result = lab.run("B", "env", f"WEAVE_PASSWORD={PASSWORD}", "weave", "upgrade", "--force", timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr


def kill_and_launch(lab: Lab) -> None:
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))
    lab.launch("B")


@pytest.mark.parametrize("restart", [upgrade, kill_and_launch])
@pytest.mark.nightly("CI upgrades the sleeve from the previous release")
def test_sleeve_loses_no_packets_during_an_agent_upgrade_or_crash(lab: Lab, restart: Callable[[Lab], None]) -> None:
    targets = {"through": "C.c", "to": "B.b"}
    flows = {
        name: Pings(str(lab.namespace("A", "a").path), address(lab, location)) for name, location in targets.items()
    }
    for flow in flows.values():
        flow.begin()
    try:
        time.sleep(0.3)
        restart(lab)
        eventually(lambda: len(re.findall(r"established +encrypted +sleeve", connections(lab))) == 2)
        time.sleep(AFTER_S)
    finally:
        for flow in flows.values():
            flow.end()
    assert min(flow.sent for flow in flows.values()) > SENT_MIN
    assert {name: flow.lost for name, flow in flows.items()} == {"through": 0, "to": 0}
