"""`setup.sh` chooses a Python, and waits for apt's locks. The real apt-get runs, on a private and empty state."""

import fcntl
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.timeouts import TIMEOUT_S

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt is not installed")
SETUP = Path(__file__).parents[2] / "setup.sh"
VERSION = SETUP.with_name(".python-version").read_text().strip()
RECORDING_PYTHON = f"""
case $* in
--version) echo Python {VERSION}.0 ;;
*realpath*) echo $0 ;;
"-m venv "*) mkdir -p $3/bin; cp $0 $3/bin/python; echo $0 >$3/pyvenv.cfg ;;
esac
"""
"""Stands in for a Python of our version. Its virtual environments record which program has created them."""


def write_program(file: Path, script: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)


def set_up(directory: Path) -> subprocess.CompletedProcess[str]:
    """Run the script for the environment `directory`/venv, with `directory`/bin first in PATH."""
    command = (SETUP, directory / "venv", "sim")
    env = {"PATH": f"{directory}/bin:/usr/bin:/bin"}
    return subprocess.run(command, cwd=SETUP.parent, env=env, capture_output=True, text=True)


def test_our_version_in_path_is_used(tmp_path: Path) -> None:
    write_program(python := tmp_path / f"bin/python{VERSION}", RECORDING_PYTHON)
    result = set_up(tmp_path)
    assert (result.returncode, "fetching" in result.stdout) == (0, False), result.stderr
    assert (tmp_path / "venv/pyvenv.cfg").read_text() == f"{python}\n"


@pytest.mark.parametrize(("script", "name"), [("echo Python 3.11.2", "Python 3.11.2"), ("false", "no longer runs")])
def test_an_environment_of_another_python_is_refused(tmp_path: Path, script: str, name: str) -> None:
    write_program(tmp_path / "venv/bin/python", script)
    (tmp_path / "venv/pyvenv.cfg").touch()
    result = set_up(tmp_path)
    assert result.returncode == 1
    assert f"{name}; run 'rm -r {tmp_path}/venv'" in result.stderr


def test_a_system_for_which_nothing_can_be_fetched_is_refused(tmp_path: Path) -> None:
    write_program(tmp_path / f"bin/python{VERSION}", "false")
    write_program(tmp_path / "bin/uname", "echo Darwin arm64")
    result = set_up(tmp_path)
    assert result.returncode == 1
    assert f"python{VERSION} is not in PATH, and can be fetched only for Linux" in result.stderr


@pytest.mark.parametrize("is_outdated", [False, True])
def test_a_fetched_python_is_replaced_only_if_the_lock_has_changed(tmp_path: Path, is_outdated: bool) -> None:
    write_program(tmp_path / "venv/bin/python", RECORDING_PYTHON)
    (tmp_path / "venv/pyvenv.cfg").touch()
    (tmp_path / "venv/interpreter").mkdir()
    lock = "an earlier lock" if is_outdated else (SETUP.parent / "packaging/interpreter.lock").read_text()
    (tmp_path / "venv/interpreter/interpreter.lock").write_text(lock)
    # On this system, the attempt ends before any download.
    write_program(tmp_path / "bin/uname", "echo Darwin arm64")
    result = set_up(tmp_path)
    assert (result.returncode, "can be fetched only" in result.stderr) == (int(is_outdated), is_outdated)


def start_apt_get(root: Path, *args: str) -> subprocess.Popen[str]:
    """Run the script's function `apt_get`."""
    for directory in (
        "etc/apt/apt.conf.d",
        "etc/apt/preferences.d",
        "etc/apt/sources.list.d",
        "var/cache/apt/archives",
    ):
        (root / directory).mkdir(parents=True, exist_ok=True)
    (root / "status").touch()
    (root / "apt.conf").write_text(f'Dir "{root}"; Dir::State::status "{root}/status";')
    (function,) = re.findall(r"^apt_get\(\) \{$.*?^\}$", SETUP.read_text(), re.MULTILINE | re.DOTALL)
    env = {**os.environ, "APT_CONFIG": str(root / "apt.conf")}
    script = f'set -eu\n{function}\napt_get "$@"'
    return subprocess.Popen(("sh", "-c", script, "sh", *args), env=env, stderr=subprocess.PIPE, text=True)


@pytest.mark.parametrize(("lock", "command"), [("var/lib/apt/lists/lock", "update"), ("lock-frontend", "install")])
def test_apt_get_waits_for_a_lock(tmp_path: Path, lock: str, command: str) -> None:
    (tmp_path / lock).parent.mkdir(parents=True, exist_ok=True)
    with (tmp_path / lock).open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        process = start_apt_get(tmp_path, command, "-qq")
        first_words = process.stderr.read(len("(waiting"))
    _, errors = process.communicate(timeout=TIMEOUT_S)
    assert (first_words, process.returncode) == ("(waiting", 0), errors


def test_apt_get_reports_other_errors_at_once(tmp_path: Path) -> None:
    process = start_apt_get(tmp_path, "install", "-qq", "missing")
    _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 1
    assert "Unable to locate package missing" in errors
    assert "waiting" not in errors
