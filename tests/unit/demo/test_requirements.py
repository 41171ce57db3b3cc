"""Tests that the demos and the system tests refuse an unsuitable machine before they install anything."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.privileges import PROBE

ROOT = Path(__file__).parents[3]
CONTAINER = ("setpriv", "--inh-caps=-all", "--bounding-set=-net_admin,-sys_admin")
"""Runs a command as root in an ordinary container would."""


def check(directory: Path, target: str, *wrapper: str, **programs: str) -> subprocess.CompletedProcess[str]:
    """Run the requirements of a target, with shell scripts in place of some programs."""
    (directory / "bin").mkdir()
    for name, text in programs.items():
        (directory / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / "bin" / name).chmod(0o755)
    command = (*wrapper, ROOT / "demo/requirements.sh", target)
    return subprocess.run(command, env={"PATH": f"{directory}/bin:/usr/bin:/bin"}, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("program", "script", "reason"),
    [
        ("uname", "echo Darwin", "Linux virtual machine"),
        ("id", "echo 1000", "'sudo make demo'. 'make demo-sim'"),
    ],
)
def test_demo_names_what_is_missing(tmp_path: Path, program: str, script: str, reason: str) -> None:
    result = check(tmp_path, "demo", **{program: script})
    assert result.returncode == 1
    assert reason in result.stderr


@NEEDS_PRIVILEGES
@pytest.mark.skipif(
    os.uname().machine != "x86_64" or "\nID=debian\n" not in Path("/etc/os-release").read_text(),
    reason="User-Mode Linux needs Debian on x86-64",
)
def test_demo_announces_user_mode_linux_in_a_container(tmp_path: Path) -> None:
    result = check(tmp_path, "demo", *CONTAINER)
    assert (result.returncode, "User-Mode Linux" in result.stdout) == (0, True), result.stderr


@NEEDS_PRIVILEGES
@pytest.mark.parametrize(
    ("target", "programs"),
    [
        ("play", {}),
        ("demo-compose", {}),
        ("demo", {"uname": "[ $1 = -s ] && echo Linux || echo aarch64"}),
        ("demo", {"perl": "false"}),
    ],
)
def test_refusal_in_a_container_names_the_alternatives(tmp_path: Path, target: str, programs: dict[str, str]) -> None:
    result = check(tmp_path, target, *CONTAINER, **programs)
    assert result.returncode == 1
    for text in ("CAP_NET_ADMIN and CAP_SYS_ADMIN", f"sudo make {target}", "make demo-sim"):
        assert text in result.stderr


@NEEDS_PRIVILEGES
@pytest.mark.parametrize("capability", ["net_admin", "sys_admin"])
def test_probe_and_lab_name_a_missing_capability(capability: str) -> None:
    without = ("setpriv", "--inh-caps=-all", f"--bounding-set=-{capability}")
    lab = (Path(sys.executable).with_name("weave"), "lab", "--lab", "unprivileged", "up", "A")
    for command in ((PROBE,), lab):
        result = subprocess.run((*without, *command), capture_output=True, text=True)
        assert result.returncode == 1
        assert f"lacks CAP_{capability.upper()} here" in result.stdout + result.stderr


@NEEDS_PRIVILEGES
@pytest.mark.skipif(shutil.which("make") is None, reason="make is not installed")
@pytest.mark.parametrize("command", [("make", "test-system"), (".ci/run",)])
def test_system_tests_fail_at_once_in_a_container(tmp_path: Path, command: tuple[str, ...]) -> None:
    # Without setup.sh, this copy can neither install nor test anything.
    for name in ("Makefile", ".ci/run", PROBE.relative_to(ROOT)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    result = subprocess.run((*CONTAINER, *command), cwd=tmp_path, capture_output=True, text=True)
    assert result.returncode != 0
    assert "lacks CAP_NET_ADMIN" in result.stderr


def test_migration_tests_fail_without_weave_nets_programs(tmp_path: Path) -> None:
    environment = {"PATH": "/usr/bin:/bin", "WEAVE_NET_DIR": str(tmp_path)}
    result = subprocess.run(("make", "-C", ROOT, "test-migration"), env=environment, capture_output=True, text=True)
    assert result.returncode != 0
    assert "WEAVE_NET_DIR names no directory" in result.stderr
