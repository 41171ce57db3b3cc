"""Tests the definition of data."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from adapters.shared.docker import storage
from adapters.shared.docker.storage import (
    CHECKOUT_FILES_MAX,
    Directories,
    HostPath,
    PathInspector,
    PathKind,
    Volume,
    file_systems,
    is_as_checked_out,
    is_data,
    is_mere_parent,
)

DIRECTORIES = Directories("/tmp/shop", docker="/mnt/docker")
DATA = (
    *("/srv/db", "/etc/letsencrypt", "/etc/pihole/gravity.db", "/home/me", "/var/lib/postgresql", "/var/tmp/db"),
    *("/usr/local/var/db", "/run/media/me/disk", "/tmp/shop/data", "/tmpfiles", "/var/logbook"),
    *("/var/lib/docker/volumes/db", "/mnt/docker/volumes/db/_data"),
)
NO_DATA = (
    *("/", "/tmp", "/tmp/cache", "/var/log/nginx", "/var/lib/docker/containers", "/mnt/docker/volumes", "/etc"),
    *("/etc/localtime", "/usr/share/zoneinfo/UTC", "/etc/passwd", "/dev/shm", "/proc", "/sys/fs", "/run/dbus"),
    "/usr/lib/modules",
)


@pytest.mark.parametrize("path", DATA + NO_DATA)
def test_all_writable_paths_are_data_except_the_systems(path: str) -> None:
    assert is_data(HostPath(path), DIRECTORIES, is_writable=True) == (path in DATA)
    assert not is_data(HostPath(path), DIRECTORIES, is_writable=False)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (HostPath("/srv/app.sqlite", PathKind.FILE), True),
        (HostPath("/srv/app.sock", PathKind.OTHER), False),
        (HostPath("/tmp/shop/data", file_system="nfs4"), False),
        (HostPath("/srv/pool", file_system="fuse.mergerfs"), True),
        (Volume("data"), True),
        (Volume("data", "rclone"), False),
        (Volume("data", options={"type": "cifs"}), False),
        (Volume("data", options={"type": "tmpfs"}), False),
        (Volume("data", options={"type": "ext4", "device": "/dev/sdb1"}), True),
    ],
)
def test_only_the_hosts_own_disks_hold_data(source: HostPath | Volume, expected: bool) -> None:
    assert is_data(source, DIRECTORIES, is_writable=True) == expected


def test_a_project_in_the_root_directory_does_not_own_the_system() -> None:
    assert not is_data(HostPath("/proc"), Directories("/"), is_writable=True)


def test_paths_are_described_through_links_and_need_not_exist(tmp_path: Path) -> None:
    for name in ("placeholder/.gitkeep", "full/.hidden", "empty"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "file").write_text("rows")
    os.utime(tmp_path / "file", (time.time() + 60,) * 2)
    (tmp_path / "link").symlink_to("full")
    os.mkfifo(tmp_path / "pipe")
    inspect, names = PathInspector(), ("placeholder", "link", "missing", "empty", "file", "pipe")
    assert [inspect(str(tmp_path / name))[:3] for name in names] == [
        (f"{tmp_path}/placeholder", PathKind.DIRECTORY, False),
        (f"{tmp_path}/full", PathKind.DIRECTORY, True),
        (f"{tmp_path}/missing", PathKind.DIRECTORY, False),
        (f"{tmp_path}/empty", PathKind.FILE, False),
        (f"{tmp_path}/file", PathKind.FILE, True),
        (f"{tmp_path}/pipe", PathKind.OTHER, False),
    ]
    assert inspect("/proc/missing").file_system == "proc"


def test_a_file_that_is_as_it_was_copied_has_not_been_used(tmp_path: Path) -> None:
    path = tmp_path / "nginx.conf"
    path.write_text("events {}")
    os.utime(path, (7, 7))
    if subprocess.check_output(("stat", "--format=%W", path)) == b"0\n":
        pytest.skip("this file system does not record when a file was created")
    assert PathInspector()(str(path))[1:3] == (PathKind.FILE, False)


@pytest.mark.parametrize(("created", "is_used"), [("100", False), ("100.100", True), ("99", True)])
def test_a_creation_time_in_whole_seconds_is_allowed_its_rounding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, created: str, is_used: bool
) -> None:
    path = tmp_path / "nginx.conf"
    path.write_text("events {}")
    os.utime(path, (100.9, 100.9))
    monkeypatch.setattr(subprocess, "check_output", lambda *_, **__: f"{created}\n")
    assert PathInspector()(str(path)).has_files is is_used


def test_the_last_mount_at_a_path_counts_and_its_name_is_unescaped() -> None:
    mounts = "systemd-1 /mnt/my\\040nas autofs rw 0 0\nnas:/ /mnt/my\\040nas nfs4 rw 0 0\n"
    assert file_systems(mounts) == {"/mnt/my nas": "nfs4"}


def test_a_directory_that_this_user_cannot_read_may_have_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: str) -> None:
        raise PermissionError(path)

    # No mode closes a directory to root.
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", refuse)
        described = PathInspector()(str(tmp_path))
    assert described.has_files


@pytest.mark.parametrize(("written_s", "expected"), [(100.1, True), (101, False), (50, False)])
def test_a_directory_is_as_checked_out_only_if_all_of_it_is_as_old_as_the_project(
    tmp_path: Path, written_s: float, expected: bool
) -> None:
    (tmp_path / "sites").mkdir()
    (tmp_path / "sites/default").write_text("server {}")
    for name, modified_s in ((".", 100), ("sites", 100), ("sites/default", written_s)):
        os.utime(tmp_path / name, (modified_s, modified_s))
    assert is_as_checked_out(str(tmp_path), 100) is expected


@pytest.mark.parametrize("count", [CHECKOUT_FILES_MAX - 1, CHECKOUT_FILES_MAX])
def test_a_large_directory_is_no_configuration(tmp_path: Path, count: int) -> None:
    for path in (*(tmp_path / str(number) for number in range(count)), tmp_path):
        path.touch()
        os.utime(path, (100, 100))
    assert is_as_checked_out(str(tmp_path), 100) is (count < CHECKOUT_FILES_MAX)


def test_a_share_that_is_mounted_on_demand_is_a_share(monkeypatch: pytest.MonkeyPatch) -> None:
    tables = iter([{"/nas": "autofs"}, {"/nas": "nfs4"}])
    monkeypatch.setattr(storage, "mounted_file_systems", lambda: next(tables))
    described = PathInspector()("/nas/missing")
    assert (described.is_share, described.exists) == (True, False)


def test_a_parent_of_mounts_has_files_of_its_own_at_any_depth(tmp_path: Path) -> None:
    (tmp_path / "apps/db").mkdir(parents=True)
    for name in (".gitkeep", "apps/db/rows"):
        (tmp_path / name).touch()
    assert is_mere_parent(str(tmp_path), [f"{tmp_path}/apps/db"])
    (tmp_path / "apps/film").touch()
    assert not is_mere_parent(str(tmp_path), [f"{tmp_path}/apps/db"])
