"""Tests how the test cluster finds its Kubernetes binaries, and how it cleans up after a killed run."""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.kubernetes.programs import ARCHIVES, BUILT, named_archive
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.namespace_machine import PREFIX, eventually, remove_leftovers

START_MACHINE = """
import sys
from tests.support.namespace_machine import ClusterMachine, new_folder
folder, lock = new_folder()
machine = ClusterMachine(folder / "one", "one", "")
machine.start("sleep", "sleep", "1000")
print(folder, machine.pid, flush=True)
sys.stdin.read()
"""


def test_archive_for_this_architecture_is_found_in_the_configured_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    monkeypatch.delenv(ARCHIVES, raising=False)
    (tmp_path / f"kubernetes-{BUILT}-arm64.tar.xz").touch()
    archive = tmp_path / f"kubernetes-{BUILT}-amd64.tar.xz"
    monkeypatch.setenv(ARCHIVES, str(tmp_path))
    assert named_archive() is None, "an archive for another architecture is ignored"
    archive.touch()
    assert named_archive() == archive
    monkeypatch.delenv(ARCHIVES)
    monkeypatch.chdir(tmp_path)
    assert named_archive() is None


@NEEDS_PRIVILEGES
def test_leftovers_of_a_killed_test_run_are_removed_by_the_next_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2]), "TMPDIR": str(tmp_path)}
    run = subprocess.Popen(
        (sys.executable, "-c", START_MACHINE), stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True
    )
    assert run.stdout is not None
    directory, pid = run.stdout.readline().split()
    remove_leftovers()
    assert Path(directory).exists(), "it is in use"
    run.send_signal(signal.SIGKILL)
    run.communicate()
    assert Path(directory).name.startswith(PREFIX)
    eventually(lambda: not Path(f"/proc/{pid}").exists(), "the machine has exited")
    remove_leftovers()
    assert not Path(directory).exists()
