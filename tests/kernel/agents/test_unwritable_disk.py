"""An agent starts on a full or read-only disk, keeps its containers connected, and refuses only what it cannot save."""

import errno
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.agent.storage.journal_file import PAGE_SIZE
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
LAUNCH = ("launch", "--password", "correct horse", "--docker-api=", "--resolv-conf", "/dev/null")


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    path = tmp_path_factory.mktemp("disk")
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=16m", "none", path), check=True)
    yield path
    subprocess.run(("umount", "--lazy", path), check=True)


@pytest.fixture(scope="module")
def world(disk: Path) -> Iterator[World]:
    text = lab_file(f"wnud{os.getpid()}", "AB", launch=None, containers=("A.one", "B.two", "B.new"))
    with quiet_lab(text) as lab:
        world = World(lab)
        world.weave("A", *LAUNCH, "--name", "7e:00:00:00:00:01")
        launch(world, disk)
        lab.attach("A", "one")
        lab.attach("B", "two")
        eventually(lambda: reaches(world))
        yield world


def launch(world: World, disk: Path) -> None:
    world.weave("B", *LAUNCH, "--name", "7e:00:00:00:00:02", "--data-dir", str(disk), world.lab.address("A", "B"))


def reaches(world: World) -> bool:
    return world.try_to("A.one", "ping", "-c1", "-W1", world.address("B.two")).returncode == 0


def kill_agent(disk: Path) -> None:
    """Kill the agent, which leaves the journal's write-ahead log behind."""
    pid = int((disk / "journal.db.lock").read_text())
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{pid}/fd/0").exists())


def fill(disk: Path) -> None:
    """Fill the disk, and take away the space that a killed agent had preallocated for its log."""
    for log in disk.rglob("journal.db-wal"):
        # The last page may itself end with zeros.
        os.truncate(log, len(log.read_bytes().rstrip(b"\0")) + PAGE_SIZE)
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        (disk / "logs").write_bytes(bytes(16 << 20))


def remount(disk: Path, mode: str) -> None:
    """Remount the disk, retrying because it is busy until the last thread of a killed agent has closed its files."""
    eventually(lambda: subprocess.run(("mount", "-o", f"remount,{mode}", disk)).returncode == 0)


@pytest.mark.parametrize(
    ("fault", "is_killed"),
    [
        pytest.param(errno.ENOSPC, True, id="full-killed"),
        pytest.param(errno.EROFS, False, id="read-only-stopped"),
        pytest.param(errno.ENOSPC, False, marks=pytest.mark.nightly("a further combination"), id="full-stopped"),
        pytest.param(errno.EROFS, True, marks=pytest.mark.nightly("a further combination"), id="read-only-killed"),
    ],
)
def test_agent_starts_on_an_unwritable_disk_and_saves_once_it_is_writable(
    world: World, disk: Path, fault: int, is_killed: bool
) -> None:
    kill_agent(disk) if is_killed else world.weave("B", "stop")
    fill(disk) if fault == errno.ENOSPC else remount(disk, "ro")
    launch(world, disk)
    eventually(lambda: "established" in world.weave("A", "status", "connections"))
    eventually(lambda: reaches(world))
    assert world.address("B.two") in world.weave("B", "ps")
    attach = ("weave", "attach", world.path("B.new"))
    refused = world.try_to("B", *attach)
    assert (refused.returncode, os.strerror(fault).lower() in refused.stderr) == (1, True), refused.stderr
    assert "cannot write to the journal" in world.weave("B", "status")

    (disk / "logs").unlink() if fault == errno.ENOSPC else remount(disk, "rw")
    eventually(lambda: world.try_to("B", *attach).returncode == 0)
    world.weave("B", "stop")
    launch(world, disk)
    assert world.address("B.new") in world.weave("B", "ps")
    world.weave("B", "detach", world.path("B.new"))
    eventually(lambda: "established" in world.weave("B", "status", "connections") and reaches(world))
