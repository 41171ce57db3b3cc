"""An agent on a full Btrfs keeps running as on any full disk. Where the kernel kills it, that is logged."""

import errno
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from adapters.shared.wal_index import convert_index
from tests.kernel.edge_world import World
from tests.support.feature_probes import kernel_version
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.skipif(not shutil.which("mkfs.btrfs"), reason="btrfs-progs is missing")]
DATABASES = ("journal.db", "history.db")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    image, path = tmp_path / "image", tmp_path / "disk"
    path.mkdir()
    with image.open("wb") as file:
        file.truncate(128 << 20)
    subprocess.run(("mkfs.btrfs", "--quiet", image), check=True)
    mount = subprocess.run(("mount", "-o", "loop", image, path), capture_output=True, text=True)
    if mount.returncode:
        pytest.skip(f"this machine cannot mount Btrfs: {mount.stderr}")
    yield path
    subprocess.run(("umount", "--lazy", path), check=True)
    image.unlink()


@pytest.fixture
def world(disk: Path) -> Iterator[World]:
    with quiet_lab(lab_file(f"wnfb{os.getpid()}", "A", launch=None)) as lab:
        world = World(lab)
        launch(world, disk)
        yield world


def launch(world: World, disk: Path) -> None:
    world.weave("A", "launch", "--docker-api=", "--resolv-conf", "/dev/null", "--data-dir", str(disk))


def kill_agent(disk: Path, number: signal.Signals) -> None:
    pid = int((disk / "journal.db.lock").read_text())
    os.kill(pid, number)
    eventually(lambda: not Path(f"/proc/{pid}/fd/0").exists())


def fill(disk: Path) -> None:
    """Fill the disk, and write the dirty pages back, as the kernel does every 30 seconds."""
    for size in (1 << 20, 4096):
        with (disk / "logs").open("ab", buffering=0) as logs, pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            logs.writelines(bytes(size) for _ in range(1 << 20))
        subprocess.run(("sync", "--file-system", disk), check=True)


def add_name(world: World, number: int) -> bool:
    return world.try_to("A", "weave", "dns-add", f"192.0.2.{number}", "-h", f"n{number}.weave.local").returncode == 0


def without_copy_on_write(disk: Path) -> list[str]:
    lines = subprocess.check_output(("lsattr", "-d", disk, *disk.glob("*.db*")), text=True).splitlines()
    return sorted(Path(path).name for attributes, path in map(str.split, lines) if "C" in attributes)


@pytest.mark.skipif(kernel_version() < (6, 17), reason="older kernels need space in any case")
@pytest.mark.parametrize("has_old_indexes", [False, True], ids=["new directory", "left by an earlier release"])
def test_agent_survives_a_full_disk(world: World, disk: Path, has_old_indexes: bool) -> None:
    assert add_name(world, 1)
    if has_old_indexes:
        kill_agent(disk, signal.SIGKILL)
        for name in DATABASES:
            index = disk / f"{name}-shm"
            shutil.copyfile(index, disk / "copy")
            (disk / "copy").replace(index)
        launch(world, disk)
    for number in (2, 3):
        fill(disk)
        add_name(world, number)
        assert "192.0.2.1" in world.weave("A", "status", "dns")
    (disk / "logs").unlink()
    eventually(lambda: add_name(world, 4))
    assert without_copy_on_write(disk) == ["history.db-shm", "journal.db-shm"]


@pytest.mark.nightly("an unusual file system")
def test_fatal_signal_is_logged_and_the_agent_starts_again_on_the_full_disk(world: World, disk: Path) -> None:
    assert add_name(world, 1)
    subprocess.run(("btrfs", "--quiet", "subvolume", "snapshot", "-r", disk, disk / "snapshot"), check=True)
    fill(disk)
    kill_agent(disk, signal.SIGBUS)
    log = Path(world.lab.environment("A")["WEAVE_RUNTIME_DIR"]) / "weave.log"
    assert "Fatal Python error: Bus error" in log.read_text()
    launch(world, disk)
    assert "192.0.2.1" in world.weave("A", "status", "dns")


def test_index_that_another_process_uses_is_left_alone(disk: Path) -> None:
    path = disk / "used.db"
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE numbers (number)")
        program = f"import pathlib, {convert_index.__module__} as m; m.convert_index(pathlib.Path({str(path)!r}))"
        subprocess.run((sys.executable, "-c", program), check=True)
        assert (disk / "used.db-shm").stat().st_size
