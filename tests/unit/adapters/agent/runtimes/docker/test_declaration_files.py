"""Tests how the agent reads what `weave compose-up` has declared."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import declaration_files
from adapters.agent.runtimes.docker.declaration_files import DeclarationFiles, DeclarationWatch
from adapters.agent.runtimes.docker.known_disks import KnownDisks
from adapters.agent.runtimes.docker.mount_tables import Mounts
from adapters.agent.runtimes.docker.storage_watch import StorageWatch
from adapters.shared.declaration_line import LINE_SIZE_MAX, MARK, encode
from core.compose.disks import MountTable
from core.containers.description import ClaimedService, Declaration
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.core.views.projects.placed_shop import declaration

SHOP = declaration("h\u00f6me\n\u2028", "home=db vps=web")


def test_a_declaration_is_read_again_when_its_file_changes(tmp_path: Path) -> None:
    files, path = DeclarationFiles(tmp_path), tmp_path / "shop.yaml"
    path.write_text(encode(SHOP) + "services: {}\n")
    os.utime(path, (7, 7))
    (tmp_path / ".shop.yaml.new").write_text("half")
    assert files.read() == (replace(SHOP, applied_ms=7_000),)
    path.unlink()
    path.write_text("# Written by 'weave compose-up' of 0.10.0\n")
    assert files.read() == (Declaration("shop"),)
    path.unlink()
    assert files.read() == DeclarationFiles(tmp_path / "missing").read() == ()


@pytest.mark.parametrize(
    "line",
    [
        "{",
        "[]",
        "[" * 5_000,
        '{"host": 1}',
        encode(SHOP)[len(MARK) :].replace("home=db", "\\ud800"),
        " " * LINE_SIZE_MAX,
        encode(replace(SHOP, claims=(ClaimedService("db", generation=-1),)))[len(MARK) :],
        encode(replace(SHOP, claims=(ClaimedService("db", generation=2**64),)))[len(MARK) :],
    ],
    ids=range(8),
)
def test_a_bad_line_costs_only_its_project(tmp_path: Path, line: str) -> None:
    (tmp_path / "blog.yaml").write_text(MARK + line)
    (tmp_path / "shop.yaml").write_text(encode(SHOP))
    blog, shop = DeclarationFiles(tmp_path).read()
    assert (bool(blog.error), blog.placement, shop.placement) == (True, (), SHOP.placement)


def test_links_and_pipes_are_not_opened(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(encode(SHOP))
    (tmp_path / "link.yaml").symlink_to("secret")
    os.mkfifo(tmp_path / "pipe.yaml")
    assert [it.error for it in DeclarationFiles(tmp_path).read()] == ["is not in a regular file"] * 2


def test_the_first_project_beyond_the_limit_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declaration_files, "PROJECTS_MAX", 1)
    for name in "abc":
        (tmp_path / f"{name}.yaml").touch()
    assert [(it.project, "limit" in it.error) for it in DeclarationFiles(tmp_path).read()] == [
        ("a", False),
        ("b", True),
    ]


def test_a_disk_is_remembered_once_a_claimed_path_has_files_on_it(tmp_path: Path) -> None:
    disk, known = tmp_path / "disk", KnownDisks(tmp_path / "disks")
    table = MountTable(f"1 0 8:1 / / rw - ext4 root rw\n2 1 8:17 / {disk} rw - ext4 disk rw")
    known.mounts = lambda: Mounts("/proc/self", table)
    watch = DeclarationWatch(print, StorageWatch(), None, known)
    disk.mkdir()
    run(lambda: watch.read_paths([str(disk)]))
    assert not known.points
    (disk / "rows").touch()
    run(lambda: watch.read_paths([str(disk)]))
    assert known.points == {str(disk)}
