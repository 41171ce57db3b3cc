"""Tests how the agent describes real paths, and which mounts of a container it takes for data."""

import json
import os
import stat
import time
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker.path_sightings import ANY_DIRECTORY, covered_directory, sighting_of, storage_of
from adapters.shared.docker.container import Mount
from adapters.shared.docker.storage import Directories
from core.containers.description import Sighting

CLOCK_TICK_S = 0.02
"""The kernel's file times advance in steps."""


def test_a_directory_with_only_placeholders_and_runtime_files_has_no_data(tmp_path: Path) -> None:
    for name in (".gitkeep", "mysqld.pid", ".s.PGSQL.5432.lock"):
        (tmp_path / name).touch()
    os.mknod(tmp_path / ".s.PGSQL.5432", stat.S_IFSOCK)
    os.mkfifo(tmp_path / "control")
    empty = sighting_of(str(tmp_path))
    (tmp_path / "base").mkdir()
    filled = sighting_of(str(tmp_path))
    assert (empty.is_present, filled.is_present, empty.directory) == (False, True, filled.directory)


def test_a_directory_that_is_created_again_is_another(tmp_path: Path) -> None:
    path, sightings = tmp_path / "data", []
    for _ in range(2):
        path.mkdir()
        sightings.append(sighting_of(str(path)))
        path.rmdir()
        time.sleep(CLOCK_TICK_S)
    assert sightings[0].directory != sightings[1].directory
    assert sighting_of(str(path)) == Sighting(str(path), False)


def test_a_path_that_cannot_be_read_is_unknown(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    assert sighting_of(str(tmp_path / "loop")) is None


def test_a_ram_disk_is_recognised() -> None:
    assert (sighting_of("/dev/shm").is_in_ram, sighting_of("/proc").is_in_ram) == (True, False)


def test_only_another_file_system_covers_a_directory(tmp_path: Path) -> None:
    mounted, former = str(tmp_path), sighting_of(str(tmp_path)).directory
    assert covered_directory("/proc", mounted, former)
    assert covered_directory("/proc", mounted, ANY_DIRECTORY) == former
    assert not covered_directory(mounted, mounted, ANY_DIRECTORY)
    assert not covered_directory("/proc", mounted, "another")
    assert not covered_directory(str(tmp_path.parent), mounted, former)
    assert not covered_directory("/proc", f"{mounted}/exited", former)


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
    assert storage_of(mount, Directories("/shop", str(tmp_path))) == expected
