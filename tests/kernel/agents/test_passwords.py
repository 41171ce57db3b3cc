"""Tests password authentication between real agents: who may connect, the errors, and that the password never leaks."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from tests.support.labs import NO_AGENT, HostTable, consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
NAME = f"wnp{os.getpid()}"
PASSWORD = f"correct-horse-{os.getpid()}"
OTHER_PASSWORD = f"battery-staple-{os.getpid()}"


def lab_text(directory: Path) -> str:
    hosts: dict[str, HostTable] = {
        "A": {"peers": [], "launch": ["--password", PASSWORD, "--log-level", "debug", "--record", f"{directory}/A"]},
        "B": NO_AGENT,
        "C": {"peers": ["A"], "launch": [f"--password={OTHER_PASSWORD}"]},
        "D": {"peers": ["A"]},
    }
    return lab_file(NAME, hosts, launch=consensus(2), links=("AB", "AC", "AD"))


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("recordings")


@pytest.fixture(scope="module")
def lab(directory: Path) -> Iterator[Lab]:
    text = lab_text(directory)
    with quiet_lab(text) as lab:
        launch = f"WEAVE_PASSWORD={PASSWORD} exec weave launch --name ::b --nickname B {lab.address('A', 'B')}"
        result = lab.run("B", "sh", "-c", launch, timeout_s=TIMEOUT_S)
        assert result.returncode == 0, result.stderr
        yield lab


def weave(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_peers_with_the_same_password_connect_and_report_encryption(lab: Lab) -> None:
    for host in "AB":
        eventually(lambda host=host: "established" in weave(lab, host, "status", "connections"))  # type: ignore[misc]
        assert "Encryption: enabled" in weave(lab, host, "status")
    assert "Encryption: disabled" in weave(lab, "D", "status")


def test_wrong_or_missing_password_is_refused_and_reported_on_both_sides(lab: Lab) -> None:
    errors = {
        "C": "authentication failed: the peer rejected this host's password",
        "D": "no password specified, but peer requested an encrypted connection",
    }
    for host, error in errors.items():
        eventually(lambda host=host, error=error: error in weave(lab, host, "status", "connections"))  # type: ignore[misc]
    connections = weave(lab, "A", "status", "connections")
    assert "failed      authentication failed: the peer has a different password" in connections
    assert "failed      password specified, but peer requested an unencrypted connection" in connections
    eventually(lambda: weave(lab, "A", "status", "connections").count("established") == 1)


def test_password_leaks_into_no_cmdline_environment_log_report_or_file(lab: Lab, directory: Path) -> None:
    secrets = [PASSWORD.encode(), OTHER_PASSWORD.encode()]
    for host in "ABC":
        runtime = lab_kernel.directory(NAME, host) / "run"
        pid = agent_process.running_pid(runtime)
        assert pid is not None
        assert re.search(r"Max core file size +0 +0 ", Path(f"/proc/{pid}/limits").read_text())
    for process in Path("/proc").glob("[0-9]*"):
        for name in ("cmdline", "environ"):
            try:
                content = (process / name).read_bytes()
            except OSError:
                # The process has exited in the meantime, or is a kernel thread.
                continue
            assert not any(secret in content for secret in secrets), (process, name)
    # The agent is still writing the recording while it is read.
    files = [path for host in "ABC" for path in lab_kernel.directory(NAME, host).rglob("*") if path.is_file()]
    files.append(directory / "A")
    assert any(path.name == "weave.log" for path in files)
    for path in files:
        assert not any(secret in path.read_bytes() for secret in secrets), path
    for args in (("report",), ("status",), ("status", "connections")):
        assert PASSWORD not in weave(lab, "A", *args)


def test_reset_does_not_need_the_password(lab: Lab) -> None:
    weave(lab, "C", "reset", "--force")
    assert "weave" not in lab.run("C", "ip", "-brief", "link").stdout
