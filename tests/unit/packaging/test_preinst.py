"""Tests on which Python the package's `preinst` checks a running agent, and what it does if there is none."""

import socket
import subprocess
from pathlib import Path

import debian_package
import pytest

CHECKS = '[ "$3" != -m ] || echo "checked by $0"'
TOO_OLD = "exit 1"


def run_preinst(directory: Path, action: str, pythons: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Run the script beside an agent's socket, with shell scripts as the `package`'s and the `system`'s Python."""
    for name, script in pythons.items():
        python = directory / name / "bin/python3"
        python.parent.mkdir(parents=True)
        python.write_text(f"#!/bin/sh\n{script}\n")
        python.chmod(0o755)
    text = debian_package.maintainer_script("preinst", "9.0.0")
    text = text.replace("/usr/lib/weavenet", f"{directory}/package").replace("/usr/bin/", f"{directory}/system/bin/")
    environment = {"PATH": "/usr/bin:/bin", "WEAVE_RUNTIME_DIR": str(directory)}
    with socket.socket(socket.AF_UNIX) as control:
        control.bind(str(directory / "control.sock"))
        return subprocess.run(("sh", "-s", action), input=text, env=environment, capture_output=True, text=True)


@pytest.fixture
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory whose path is short enough for a socket."""
    return tmp_path_factory.mktemp("preinst")


@pytest.mark.parametrize("name", ["package", "system"])
def test_either_python_runs_the_check(directory: Path, name: str) -> None:
    result = run_preinst(directory, "upgrade", {name: CHECKS})
    assert (result.returncode, result.stdout) == (0, f"checked by {directory}/{name}/bin/python3\n")


def test_an_upgrade_that_cannot_be_checked_is_refused(directory: Path) -> None:
    result = run_preinst(directory, "upgrade", {"system": TOO_OLD})
    assert (result.returncode, "cannot check what the upgrade would cut off" in result.stderr) == (1, True)


def test_undoing_a_failed_upgrade_is_not_checked(directory: Path) -> None:
    result = run_preinst(directory, "abort-upgrade", {"package": CHECKS})
    assert (result.returncode, result.stdout) == (0, "")


def test_a_first_installation_leaves_the_check_to_the_command(directory: Path) -> None:
    result = run_preinst(directory, "install", {"system": TOO_OLD})
    assert (result.returncode, "'weave upgrade' checks it instead" in result.stdout) == (0, True)
