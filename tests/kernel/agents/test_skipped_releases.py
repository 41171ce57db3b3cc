"""A host that skips a release is told what to do, and no agent of this release runs on the old kernel objects."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, peer_name
from core.version import VERSION
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import PREVIOUS, TOO_OLD, released_weave
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnsk{os.getpid()}"
LEFT_IN_KERNEL = "cannot take over the devices and firewall rules that 0.17.0 has left in the kernel"


@pytest.fixture(scope="module")
def too_old(tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(TOO_OLD, tmp_path_factory.mktemp("too-old"))


@pytest.fixture(scope="module")
def previous(tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(PREVIOUS, tmp_path_factory.mktemp("previous"))


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(lab_file(NAME, "AB", launch=None)) as lab:
        yield lab


def run(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def refusal(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 1, result.stdout + result.stderr
    return result.stderr


def launch(lab: Lab, host: str, weave: str, *args: str) -> None:
    options = ("--docker-api=", "--resolv-conf=/dev/null", f"--nickname={host}", f"--name={peer_name(NAME, host)}")
    run(lab, host, weave, "launch", *options, *args)


def directory_of(host: str, name: str) -> Path:
    return lab_kernel.directory(NAME, host) / name


def process_of(host: str) -> str:
    return (directory_of(host, "run") / "weave.pid").read_text()


@pytest.mark.nightly("a host that skips a release")
def test_no_command_replaces_an_old_agent_and_the_step_works(lab: Lab, too_old: str, previous: str) -> None:
    launch(lab, "A", too_old)
    address, process = run(lab, "A", too_old, "expose"), process_of("A")
    for command in ("upgrade --dry-run", "upgrade", "upgrade --force", "set --mtu=1300", "set-password --password=x"):
        assert "First upgrade this host and all others to 0.18.0" in refusal(lab, "A", "weave", *command.split())
    assert process_of("A") == process

    run(lab, "A", "weave", "stop")
    assert LEFT_IN_KERNEL in refusal(lab, "A", "weave", "launch", "--resume")
    assert LEFT_IN_KERNEL in refusal(lab, "A", "weave", "agent", "--docker-api=")
    run(lab, "A", previous, "launch", "--resume")
    process = process_of("A")
    assert "would cut nothing off" in run(lab, "A", "weave", "upgrade", "--dry-run")
    assert process_of("A") == process
    assert f"0.18.0 -> {VERSION}" in run(lab, "A", "weave", "upgrade")
    assert address in run(lab, "A", "weave", "ps", "weave:expose")


def test_old_state_opens_after_a_reboot_and_from_a_backup(lab: Lab, too_old: str, tmp_path: Path) -> None:
    launch(lab, "A", too_old)
    address = run(lab, "A", too_old, "expose")
    run(lab, "A", too_old, "stop")
    data = directory_of("A", "data")
    shutil.copytree(data, tmp_path / "backup")
    # What a boot leaves on a host whose administrator has defined the bridge.
    run(lab, "A", "sh", "-ec", "ip link delete vxlan-6784; nft flush ruleset")
    run(lab, "A", "weave", "launch", "--resume")
    assert address in run(lab, "A", "weave", "ps", "weave:expose")

    run(lab, "A", "weave", "stop")
    shutil.rmtree(data)
    shutil.copytree(tmp_path / "backup", data)
    run(lab, "A", "weave", "launch", "--resume")
    assert address in run(lab, "A", "weave", "ps", "weave:expose")

    run(lab, "A", "weave", "stop")
    run(lab, "A", too_old, "launch", "--resume")
    run(lab, "A", too_old, "stop")
    assert LEFT_IN_KERNEL in refusal(lab, "A", "weave", "launch", "--resume")


@pytest.mark.nightly("a host that skips a release")
def test_old_member_blocks_the_upgrade_until_it_is_upgraded(lab: Lab, too_old: str, previous: str) -> None:
    launch(lab, "A", previous)
    launch(lab, "B", too_old, lab.address("A", "B"))
    eventually(lambda: "established" in run(lab, "A", "weave", "status", "connections"))
    run(lab, "B", too_old, "expose")
    process = process_of("A")
    assert "cut off from the hosts that run a release before 0.18.0: B (0.17.0)" in refusal(
        lab, "A", "weave", "upgrade"
    )
    assert process_of("A") == process

    run(lab, "A", "weave", "stop")
    run(lab, "A", "weave", "launch", "--resume")
    assert "these hosts are older: B (0.17.0)" in run(lab, "A", "weave", "status")
    eventually(lambda: "upgrade the older one" in lab.run("B", too_old, "status", "connections").stdout)
    run(lab, "B", previous, "upgrade")
    eventually(lambda: "established" in run(lab, "A", "weave", "status", "connections"))
    assert "older" not in run(lab, "A", "weave", "status")
