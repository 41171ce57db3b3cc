"""Tests traffic continuity while an agent is stopped, killed or upgraded, or its host loses links or interfaces."""

import os
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from core.version import VERSION
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import REPAIR_TIMEOUT_S, TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
ROOT = Path(__file__).parents[3]
OTHER_VERSION = "99.0"
NAME = f"wnc{os.getpid()}"
THREE = lab_file(NAME, "ABC", launch=("--no-discovery", "--proxy=false"), containers=("A.a", "C.c", "B.b"))
"""Frames between A and C are relayed by B, where all faults are injected."""
SENT_MIN = 100
"""The minimum number of packets that must be sent during an agent restart."""
REPAIRED_S = 2.0
OUTAGE_S = 1.0
"""How long the host's network is down."""
BEFORE_S, AFTER_S = 0.3, 0.5
"""How long packets flow before a fault, and after recovery is reported."""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(THREE) as lab:
        for host, name in (("A", "a"), ("B", "b"), ("C", "c")):
            lab.attach(host, name)
        eventually(lambda: all(reaches(lab, *pair) for pair in (("A.a", "C.c"), ("A.a", "B.b"))))
        yield lab


@contextmanager
def pings(lab: Lab, source: str, target: str) -> Iterator[Pings]:
    """Send 1,000 pings per second during the block. Their losses can be read afterwards."""
    flow = Pings(str(lab.namespace(*source.split(".")).path), address(lab, target))
    flow.begin()
    try:
        time.sleep(BEFORE_S)
        yield flow
        time.sleep(AFTER_S)
    finally:
        flow.end()
    assert flow.sent > SENT_MIN


def address(lab: Lab, location: str) -> str:
    match = re.search(r"inet (10\.\d+\.\d+\.\d+)/", lab.run(location, "ip", "-4", "addr", "show", "ethwe").stdout)
    assert match
    return match[1]


def reaches(lab: Lab, source: str, target: str) -> bool:
    return lab.run(source, "ping", "-c1", "-W1", "-q", address(lab, target)).returncode == 0


def weave(lab: Lab, *args: str, code: Path = ROOT) -> str:
    result = lab.run("B", "env", f"PYTHONPATH={code}", "weave", *args, timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


def stop_and_launch(lab: Lab) -> None:
    weave(lab, "stop")
    lab.launch("B")


def kill_and_launch(lab: Lab) -> None:
    kill(lab)
    lab.launch("B")


@pytest.mark.parametrize("restart", [stop_and_launch, kill_and_launch])
def test_agent_restart_loses_no_packets(lab: Lab, restart: Callable[[Lab], None]) -> None:
    with pings(lab, "A.a", "C.c") as relayed, pings(lab, "A.a", "B.b") as direct:
        restart(lab)
        eventually(lambda: len(re.findall(r"established +\w+ +fastdp", weave(lab, "status", "connections"))) == 2)
    assert (relayed.lost, direct.lost) == (0, 0)


def kill(lab: Lab) -> None:
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))


def is_sleeve_up(lab: Lab) -> bool:
    """Return whether the sleeve's TAP device is up."""
    return ",UP" in lab.run("B", "ip", "link", "show", "weave-sleeve").stdout


def test_sleeve_tap_stays_up_after_a_crash_and_goes_down_on_weave_stop(lab: Lab) -> None:
    eventually(lambda: is_sleeve_up(lab))
    kill(lab)
    assert is_sleeve_up(lab), "the TAP device must stay up for the next agent"
    weave(lab, "stop")
    assert not is_sleeve_up(lab), "weave stop must take it down even without an agent"
    lab.launch("B")
    eventually(lambda: is_sleeve_up(lab))
    weave(lab, "stop")
    assert not is_sleeve_up(lab)
    lab.launch("B")
    eventually(lambda: is_sleeve_up(lab))


def test_agent_runtime_files_are_writable_only_by_root(lab: Lab) -> None:
    """Other users can traverse the directory, because they need to reach the Docker proxy's socket."""
    weave(lab, "stop")
    directory = lab_kernel.directory(NAME, "B") / "run"
    for file in directory.iterdir():
        file.unlink()
    result = lab.run("B", "sh", "-c", 'umask 0; exec "$@"', "sh", *lab.launch_command("B"), timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    modes = {file.name: file.stat().st_mode & 0o022 for file in directory.iterdir()}
    assert {"weave.pid", "weave.options", "weave.log", "control.sock"} <= modes.keys()
    assert not any(modes.values()), modes


def test_upgrade_loses_no_packets_and_lists_peers_on_the_old_version(lab: Lab, tmp_path: Path) -> None:
    another = other_version(tmp_path)
    assert weave(lab, "upgrade").startswith(f"this host already runs {VERSION},")
    with pings(lab, "A.a", "C.c") as relayed, pings(lab, "A.a", "B.b") as direct:
        output = weave(lab, "upgrade", code=another)
    assert f"this host: {VERSION} -> {OTHER_VERSION}; 2 of 2 connections are back" in output
    outdated = re.findall(r"^  \S+\((\w)\) runs (\S+)$", output, re.MULTILINE)
    assert sorted(outdated) == [(host, VERSION) for host in "AC"]
    assert (relayed.lost, direct.lost) == (0, 0)
    assert weave(lab, "upgrade", code=another).startswith(f"this host already runs {OTHER_VERSION},")
    assert f"{OTHER_VERSION} -> {VERSION}" in weave(lab, "upgrade"), "a downgrade must work in the same way"


def test_upgrade_to_a_broken_version_keeps_the_old_agent_running(lab: Lab, tmp_path: Path) -> None:
    broken = other_version(tmp_path)
    agent = broken / "adapters/agent/main.py"
    agent.write_text(agent.read_text() + "\nraise OSError('not today')\n")
    with pings(lab, "A.a", "C.c") as relayed:
        result = lab.run("B", "env", f"PYTHONPATH={broken}", "weave", "upgrade", timeout_s=TIMEOUT_S)
        assert f"Version: {VERSION}" in weave(lab, "status"), "the old agent must not have been stopped"
    assert result.returncode == 1
    assert re.search(rf"not today(?s:.*){re.escape(VERSION)} is still running", result.stderr)
    assert relayed.lost == 0


def other_version(location: Path) -> Path:
    """Return a copy of the code that reports a different version."""
    for package in ("adapters", "core", "crdt", "datapath"):
        shutil.copytree(ROOT / package, location / package)
    source = location / "core/version.py"
    text = source.read_text()
    source.write_text(text.replace(f'VERSION = "{VERSION}"', f'VERSION = "{OTHER_VERSION}"'))
    assert source.read_text() != text
    return location


def test_overlay_recovers_from_a_host_network_restart_without_agent_restart(lab: Lab) -> None:
    """All links and addresses are removed and restored, as `systemctl restart networking` does."""
    links = [f"to-{host}" for host in "AC"]
    addresses = {link: lab.address("B", link[-1]) for link in links}
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run")

    def ip(*args: str) -> None:
        result = lab.run("B", "ip", *args)
        assert result.returncode == 0, result.stderr

    for link in (*links, "weave", "vxlan-6784", "lo"):
        ip("addr", "flush", "dev", link)
        ip("link", "set", link, "down")
    time.sleep(OUTAGE_S)
    ip("addr", "add", "127.0.0.1/8", "dev", "lo")
    ip("link", "set", "lo", "up")
    for link, address in addresses.items():
        ip("addr", "add", f"{address}/30", "dev", link)
        ip("link", "set", link, "up")
    eventually(lambda: reaches(lab, "A.a", "C.c") and reaches(lab, "A.a", "B.b"), timeout_s=REPAIR_TIMEOUT_S)
    assert agent_process.running_pid(lab_kernel.directory(NAME, "B") / "run") == pid, (
        "the agent must not have restarted"
    )


@pytest.mark.parametrize(
    "args",
    [
        "ip link delete weave",
        "ip link delete vxlan-6784",
        "ip link set weave down",
        "tc qdisc delete dev vxlan-6784 clsact",
    ],
)
def test_deleted_or_disabled_devices_are_repaired_within_seconds(lab: Lab, args: str) -> None:
    with pings(lab, "A.a", "C.c") as relayed, pings(lab, "A.a", "B.b") as direct:
        result = lab.run("B", *args.split())
        assert result.returncode == 0, result.stderr
        time.sleep(REPAIRED_S)
        eventually(lambda: reaches(lab, "A.a", "C.c") and reaches(lab, "A.a", "B.b"))
    assert max(relayed.lost_s, direct.lost_s) <= REPAIRED_S
