"""Tests how the agent remembers disks, and follows links and pools to them."""

import os
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import known_disks
from adapters.agent.runtimes.docker.known_disks import KnownDisks
from adapters.agent.runtimes.docker.mount_tables import Mounts
from core.compose.disks import MountTable

ROOT = "1 0 8:1 / / rw - ext4 disk rw"


def test_disks_outlast_the_agent_until_they_are_retired(tmp_path: Path) -> None:
    file, points = tmp_path / "disks", {"/mnt/a\nb", "/mnt/c\\012", "/mnt/old"}
    known = KnownDisks(file)
    known.learn(())
    assert KnownDisks(file).is_first_run
    known.learn(points)
    changes = known.changes
    known.forget("/mnt/old")
    assert known.changes > changes
    again = KnownDisks(file)
    assert (again.points, again.is_first_run) == (points - {"/mnt/old"}, False)


def test_a_disk_that_cannot_be_stored_still_counts_and_is_reported(tmp_path: Path) -> None:
    known = KnownDisks(tmp_path / "missing" / "disks")
    known.learn(["/mnt/a"])
    with pytest.raises(FileNotFoundError):
        known.forget("/mnt/a")
    assert (known.points, len(list(known.problems()))) == ({"/mnt/a"}, 1)


def test_the_number_of_disks_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_disks, "POINTS_MAX", 1)
    known = KnownDisks(tmp_path / "disks")
    for point in ("/mnt/a", "/mnt/b"):
        known.learn([point])
    assert (known.points, len(list(known.problems()))) == ({"/mnt/a"}, 1)


def test_a_path_needs_the_disks_of_all_its_links(tmp_path: Path) -> None:
    (tmp_path / "one").mkdir()
    (tmp_path / "data").symlink_to("one/hop")
    (tmp_path / "one" / "hop").symlink_to("../two/rows")
    (tmp_path / "loop").symlink_to("loop/loop")
    mounts, known = Mounts("/proc/self", MountTable(ROOT)), (f"{tmp_path}/one", f"{tmp_path}/two")
    assert mounts.disks_of(f"{tmp_path}/data/db", known).absent == known
    assert mounts.disks_of(f"{tmp_path}/loop", known).absent == ()


@pytest.mark.parametrize("path", ["/pool/db", "/srv"])
def test_a_pool_needs_its_branches(monkeypatch: pytest.MonkeyPatch, path: str) -> None:
    attributes = {("/proc/self/root/pool/.mergerfs", "user.mergerfs.branches"): b"/mnt/a=RW:/mnt/b/sub=RW"}
    monkeypatch.setattr(os, "getxattr", lambda *key: attributes[key])
    pool = ("2 1 0:50 / /pool rw - fuse.mergerfs a:b rw", "3 1 0:50 /db /srv rw - fuse.mergerfs a:b rw")
    table = MountTable("\n".join((ROOT, *pool, "4 1 8:17 / /mnt/a rw - ext4 disk rw")))
    assert Mounts("/proc/self", table).disks_of(path, ("/mnt/a", "/mnt/b")).absent == ("/mnt/b",)
