"""Tests how the agent describes real paths, and which mounts of a container it takes for data."""

import json
import os
import stat
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker.mount_tables import Mounts
from adapters.agent.runtimes.docker.path_sightings import PathReader, sighting_of, storage_of
from adapters.shared.docker.container import Mount
from adapters.shared.docker.storage import Directories, PathInspector
from core.compose.disks import MountTable
from core.containers.description import Sighting


def test_a_directory_with_only_placeholders_and_runtime_files_has_no_data(tmp_path: Path) -> None:
    for name in (".gitkeep", "mysqld.pid", ".s.PGSQL.5432.lock"):
        (tmp_path / name).touch()
    os.mknod(tmp_path / ".s.PGSQL.5432", stat.S_IFSOCK)
    os.mkfifo(tmp_path / "control")
    empty = sighting_of(str(tmp_path))
    (tmp_path / "base").mkdir()
    filled = sighting_of(str(tmp_path))
    assert (empty.is_present, filled.is_present, empty.exists) == (False, True, True)


def test_only_an_empty_file_is_expendable(tmp_path: Path) -> None:
    (tmp_path / "log").touch()
    (tmp_path / "rows").write_text("1")
    (tmp_path / "data").mkdir()
    assert [sighting_of(str(tmp_path / name)).is_expendable for name in ("log", "rows", "data")] == [True, False, False]
    assert sighting_of(str(tmp_path / "gone")) == Sighting(str(tmp_path / "gone"), False)


def test_a_path_that_cannot_be_read_is_unknown(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    assert sighting_of(str(tmp_path / "loop")) is None


def test_files_count_neither_in_a_bare_mount_point_nor_on_a_ram_disk(tmp_path: Path) -> None:
    (tmp_path / "stray").touch()
    root, path = "1 0 8:1 / / rw - ext4 disk rw", str(tmp_path)
    assert PathReader(Mounts("/proc/self", MountTable(root)), [path])(path)[0] is None
    in_ram = MountTable(f"{root}\n2 1 0:9 / {path} rw - tmpfs none rw")
    assert PathReader(Mounts("/proc/self", in_ram), [])(path)[0].is_expendable


def test_the_disks_of_a_path_are_found_again_only_when_it_has_changed(tmp_path: Path) -> None:
    path, disk = tmp_path / "data", tmp_path / "disk"
    read = PathReader(Mounts("/proc/self", MountTable("1 0 8:1 / / rw - ext4 disk rw")), [str(disk)])
    assert read(str(path))[1] is read(str(path))[1]
    disk.mkdir()
    path.symlink_to(disk)
    assert read(str(path))[1].absent == (str(disk),)


@pytest.mark.parametrize(
    ("kind", "name", "source", "expected"),
    [
        ("volume", "plain", "", "plain"),
        ("volume", "a" * 64, "", "anonymous:/data"),
        ("volume", "alias", "", "/srv/disk"),
        ("volume", "share", "", ""),
        ("bind", "", "link", "/srv/disk"),
        ("bind", "", "/etc/localtime", ""),
    ],
)
def test_a_mount_has_the_identity_of_a_claim(tmp_path: Path, kind: str, name: str, source: str, expected: str) -> None:
    for volume, file_system, options in (("alias", "none", "bind"), ("share", "nfs", "addr=nas")):
        (tmp_path / "volumes" / volume).mkdir(parents=True)
        stored = {"MountType": file_system, "MountOpts": options, "MountDevice": "/srv/disk"}
        (tmp_path / "volumes" / volume / "opts.json").write_text(json.dumps(stored))
    (tmp_path / "link").symlink_to("/srv/disk")
    mount = Mount(kind, name, "local", source and str(tmp_path / source), "/data", is_writable=True)
    assert storage_of(mount, Directories("/shop", str(tmp_path)), PathInspector()) == expected
