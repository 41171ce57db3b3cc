"""Tests what the start rule learns about the mounts and the network of a container."""

from pathlib import Path
from typing import Any

import pytest

from adapters.agent.runtimes.docker.disk_reads import DiskReads
from adapters.agent.runtimes.docker.known_disks import KnownDisks
from adapters.agent.runtimes.docker.mount_tables import Mounts
from adapters.agent.runtimes.docker.start_evidence import StartEvidence
from core.compose.disks import MountTable
from core.containers.description import STOPPED, Description
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.tools.compose.situations import container

POOL = "/weavenet-test/pool"


class PlacedProject:
    """A host that has used a disk at `POOL`."""

    def __init__(self, directory: Path) -> None:
        self.known_disks, self.daemons = KnownDisks(directory / "disks"), list[tuple[str, str]]()
        self.known_disks.learn([POOL])
        self.unannounced: dict[str, list[str]] = {}

    def paths_of(self, _project: str, _service: str) -> list[str]:
        return [POOL]

    async def read_paths(self, _paths: list[str]) -> None:
        pass

    async def daemon_seen(self, directory: str, engine: str) -> None:
        self.daemons.append((directory, engine))


def described(project: PlacedProject, directory: str, **fields: Any) -> Description:
    inspected, results = container("pool", **fields), []

    async def test() -> None:
        description = Description(inspected.id, inspected.name, STOPPED, project="shop", service="pool")
        results.append(await StartEvidence(None, project, DiskReads()).completed(description, inspected, directory))

    run(test)
    project.known_disks.close()
    return results[0]


@pytest.mark.parametrize(
    ("propagation", "is_writable", "expected"),
    [
        ("rprivate", True, "data, refused"),
        ("rslave", True, "data, refused"),
        ("rprivate", False, "reported"),
        ("rslave", False, ""),
        ("rshared", True, ""),
        ("shared", True, ""),
    ],
)
def test_a_container_needs_no_disk_that_it_mounts_itself_or_awaits(
    tmp_path: Path, propagation: str, is_writable: bool, expected: str
) -> None:
    mount = {"Type": "bind", "Source": POOL, "Destination": "/pool", "RW": is_writable, "Propagation": propagation}
    it = described(PlacedProject(tmp_path), str(tmp_path), is_running=False, Mounts=[mount])
    found = {"data": it.storage, "refused": it.absent_disks, "reported": it.absent_read_disks}
    assert ", ".join(name for name, paths in found.items() if paths == (POOL,)) == expected


@pytest.mark.parametrize("is_first_run", [True, False])
def test_only_the_first_run_learns_the_disk_of_a_stopped_container(tmp_path: Path, is_first_run: bool) -> None:
    project = PlacedProject(tmp_path)
    table = MountTable(f"1 0 8:1 / / rw - ext4 root rw\n2 1 8:17 / {tmp_path} rw - ext4 disk rw")
    project.known_disks.mounts, project.known_disks.is_first_run = lambda: Mounts("/proc/self", table), is_first_run
    mount = {"Type": "bind", "Source": str(tmp_path), "Destination": "/data", "RW": True}
    described(project, str(tmp_path), is_running=False, Mounts=[mount])
    assert (str(tmp_path) in project.known_disks.points) == is_first_run


def test_a_boot_reads_the_daemon_from_its_files_even_in_another_mount_namespace(tmp_path: Path) -> None:
    (tmp_path / "engine-id").write_text("first\n")
    project = PlacedProject(tmp_path)
    project.known_disks.learn([str(tmp_path)])
    volume = {"Type": "volume", "Name": "data", "Driver": "local", "Destination": "/data", "RW": True}
    it = described(
        project, f"/proc/{Path('/proc/self').resolve().name}/root{tmp_path}", is_running=False, Mounts=[volume]
    )
    assert (project.daemons, it.absent_disks) == ([(str(tmp_path), "first")], (str(tmp_path),))


@pytest.mark.parametrize(
    ("mode", "lacking"),
    [("shop_default", "shop_default"), ("other", ""), ("n2", ""), ("host", ""), ("default", ""), ("container:vpn", "")],
)
def test_a_running_container_needs_the_network_on_which_it_was_created(tmp_path: Path, mode: str, lacking: str) -> None:
    fields = {"HostConfig": {"NetworkMode": mode}, "NetworkSettings": {"Networks": {"other": {"NetworkID": "n2"}}}}
    assert described(PlacedProject(tmp_path), str(tmp_path), is_running=True, **fields).lacking_network == lacking


@pytest.mark.parametrize(("version", "engine"), [("20.10.24+dfsg1", "key/n1"), ("28.5.2", "key")])
def test_a_restored_key_does_not_make_an_old_daemon_the_same(tmp_path: Path, version: str, engine: str) -> None:
    class Docker:
        async def info(self) -> dict[str, str]:
            return {"ID": "key", "ServerVersion": version, "DockerRootDir": "/docker"}

        async def network(self, _name: str) -> dict[str, str]:
            return {"Id": "n1"}

    project = PlacedProject(tmp_path)
    run(StartEvidence(Docker(), project, DiskReads()).identify_daemon)
    assert project.daemons == [("/docker", engine)]
