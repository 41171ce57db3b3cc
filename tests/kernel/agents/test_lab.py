"""Tests `weave lab`, which builds test networks from namespaces: setup, link failures and cleanup."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab import kernel
from adapters.tools.lab.file import LabError, parse
from adapters.tools.lab.hosts import Lab, find_host, link_names, remove, set_link
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES

NAME = f"wnt{os.getpid()}"
LINE = f"""
[lab]
name = "{NAME}"
[[host]]
name = "A"
launch = false
[[host]]
name = "B"
launch = false
[[host]]
name = "C"
launch = false
[[link]]
a = "A"
b = "B"
[[link]]
a = "B"
b = "C"
rate = "10mbit"
[[container]]
host = "A"
name = "a1"
"""


def weave_lab(*args: str) -> subprocess.CompletedProcess[str]:
    code = "import sys; from adapters.tools.lab.command import main; sys.exit(main(sys.argv[1:]))"
    return subprocess.run((sys.executable, "-c", code, *args), capture_output=True, text=True, check=False)


def ping(lab: Lab, location: str, address: str) -> bool:
    return lab.run(location, "ping", "-c", "1", "-W", "1", address).returncode == 0


@pytest.fixture
def messages() -> list[str]:
    return []


@pytest.fixture
def lab(messages: list[str]) -> Iterator[Lab]:
    with Lab(parse(LINE), text=LINE, say=messages.append) as up:
        yield up


def remaining_namespaces() -> list[str]:
    return [namespace.name for namespace in kernel.namespaces() if namespace.lab == NAME]


def test_linked_hosts_reach_each_other_and_others_do_not(lab: Lab) -> None:
    assert ping(lab, "A", lab.address("B", "A"))
    assert ping(lab, "C", lab.address("B", "C"))
    assert not ping(lab, "A", lab.address("C", "B"))


def test_a_cut_link_carries_nothing_until_it_heals(lab: Lab) -> None:
    lab.cut("B", "A")
    assert not ping(lab, "A", lab.address("B", "A"))
    assert link_names(lab.namespace("B")) == {"A": False, "C": True}
    assert ping(lab, "B", lab.address("C", "B"))
    lab.heal("A", "B")
    assert ping(lab, "A", lab.address("B", "A"))


def test_a_cut_host_is_silent_and_gets_its_shaping_back(lab: Lab) -> None:
    def shaping() -> list[str]:
        return lab.run("B", "tc", "qdisc", "show", "dev", "to-C").stdout.partition("root")[2].split()

    before = shaping()
    for host in "BC":
        assert weave_lab("--lab", NAME, "cut", host).returncode == 0
    assert link_names(lab.namespace("B")) == {"A": True, "C": True}
    # ARP would give up, and report an error, after three seconds.
    lost = lab.run("A", "ping", "-c1", "-W4", lab.address("B", "A"))
    assert "0 received, 100% packet loss" in lost.stdout
    assert not lost.stderr
    assert weave_lab("--lab", NAME, "status").stdout.count("CUT OFF") == 2
    lab.set_cut("B", is_cut=False)
    assert ping(lab, "B", lab.address("A", "B"))
    assert not ping(lab, "B", lab.address("C", "B"))
    lab.set_cut("C", is_cut=False)
    assert ping(lab, "B", lab.address("C", "B"))
    assert shaping() == before


def test_a_power_cut_discards_processes_and_kernel_state_but_no_partition(lab: Lab) -> None:
    kernel.ip("link", "add", "volatile", "type", "bridge", namespace=lab.namespace("A"))
    sleeper = lab.start("A.a1", "sh", "-c", "echo; exec sleep 600")
    sleeper.stdout.readline()
    lab.power_off("A")
    assert sleeper.wait(10) == -9
    assert "host A is powered off" in weave_lab("--lab", NAME, "exec", "A", "true").stderr
    lab.set_cut("A", is_cut=True)
    lab.boot("A")
    assert "volatile" not in lab.run("A", "ip", "link").stdout
    assert not ping(lab, "B", lab.address("A", "B"))
    lab.set_cut("A", is_cut=False)
    assert ping(lab, "B", lab.address("A", "B"))


def test_cutting_a_nonexistent_link_is_an_error(lab: Lab) -> None:
    with pytest.raises(LabError, match="no link A – C; A is linked to B"):
        set_link(NAME, "A", "C", up=False)


def test_unknown_host_error_lists_the_labs_hosts(lab: Lab) -> None:
    with pytest.raises(LabError, match="no host Z; its hosts are A, B, C"):
        find_host(NAME, "Z")


def test_exec_runs_in_the_hosts_namespace_with_its_runtime_directory(lab: Lab) -> None:
    result = weave_lab("--lab", NAME, "exec", "B", "--", "sh", "-c", "ip -br link; echo $WEAVE_RUNTIME_DIR; exit 7")
    assert result.returncode == 7
    assert "to-A" in result.stdout
    assert "to-C" in result.stdout
    assert f"/run/weavenet-lab/{NAME}/B/run" in result.stdout


def test_container_has_its_own_namespace_with_loopback_up(lab: Lab) -> None:
    assert ping(lab, "A.a1", "127.0.0.1")
    assert "to-B" not in lab.run("A.a1", "ip", "-br", "link").stdout


def test_link_rate_is_either_applied_or_reported_as_unsupported(lab: Lab, messages: list[str]) -> None:
    queue = lab.run("B", "tc", "qdisc", "show", "dev", "to-C").stdout
    assert ("10Mbit" in queue) != any("WARNING: link B – C runs without its rate" in line for line in messages)


def test_second_up_fails_and_suggests_lab_down(lab: Lab) -> None:
    with pytest.raises(LabError, match=f"already up; run 'weave lab down {NAME}' first"):
        Lab(parse(LINE)).up()


def test_partly_created_lab_is_reported_and_can_be_removed(lab: Lab) -> None:
    kernel.ip("netns", "del", lab.namespace("B").name)
    with pytest.raises(LabError, match=r"partly up \(missing: B\)"):
        Lab(parse(LINE)).up()
    assert remove(NAME, lambda _: None)
    assert remaining_namespaces() == []


def test_down_kills_processes_and_removes_mounts_and_files(lab: Lab) -> None:
    sleepers = [lab.start("A", "sleep", "600"), lab.start("A.a1", "sh", "-c", "sleep 600; true")]
    bystander = subprocess.Popen(("sleep", "600"))
    mount = kernel.directory(NAME, "A") / "run" / "mnt"
    mount.mkdir()
    subprocess.run(("mount", "-t", "tmpfs", "none", str(mount)), check=True)
    try:
        lab.down()
        assert [sleeper.wait(10) for sleeper in sleepers] == [-9, -9]
        assert bystander.poll() is None
    finally:
        bystander.kill()
        bystander.wait()
    assert remaining_namespaces() == []
    assert not kernel.directory(NAME).exists()
    assert str(mount) not in Path("/proc/self/mountinfo").read_text()


def test_second_down_finds_nothing_to_remove(lab: Lab) -> None:
    assert remove(NAME, lambda _: None)
    assert not remove(NAME, lambda _: None)


def test_failed_launch_leaves_no_namespaces_or_files() -> None:
    text = LINE.replace('name = "A"\nlaunch = false', 'name = "A"\nlaunch = ["--no-such-option"]')
    with pytest.raises(LabError, match="weave launch on A failed"):
        Lab(parse(text), say=lambda _: None).up()
    assert remaining_namespaces() == []
    assert not kernel.directory(NAME).exists()


def test_setup_commands_run_on_their_hosts() -> None:
    routed = LINE.replace(
        'name = "B"\nlaunch = false', 'name = "B"\nlaunch = false\nsetup = ["sysctl -qw net.ipv4.ip_forward=1"]'
    )
    for host, gateway in (("A", "198.18.0.2"), ("C", "198.18.0.5")):
        routed = routed.replace(
            f'name = "{host}"\nlaunch = false',
            f'name = "{host}"\nlaunch = false\nsetup = ["ip route add default via {gateway}"]',
        )
    with Lab(parse(routed), say=lambda _: None) as lab:
        assert ping(lab, "A", lab.address("C", "B"))


def test_failed_setup_command_is_reported_and_leaves_no_namespaces() -> None:
    text = LINE.replace(
        'name = "A"\nlaunch = false', 'name = "A"\nlaunch = false\nsetup = ["echo no such luck >&2; false"]'
    )
    with pytest.raises(LabError, match="host A: setup 'echo no such luck >&2; false' failed: no such luck"):
        Lab(parse(text), say=lambda _: None).up()
    assert remaining_namespaces() == []


def test_removing_a_lab_spares_another_with_the_same_name_prefix(lab: Lab) -> None:
    longer = LINE.replace(f'name = "{NAME}"', f'name = "{NAME}-x"')
    with Lab(parse(longer), say=lambda _: None):
        remove(NAME, lambda _: None)
        assert remaining_namespaces() == []
        assert [namespace.host for namespace in kernel.namespaces() if namespace.lab == f"{NAME}-x"] == [
            "A",
            "A",
            "B",
            "C",
        ]
