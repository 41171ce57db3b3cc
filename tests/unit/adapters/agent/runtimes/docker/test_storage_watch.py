"""Tests what the agent reports about claimed volumes and paths."""

from __future__ import annotations

import os
import stat
import threading
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import storage_watch
from adapters.agent.runtimes.docker.declaration_files import DeclarationFiles
from adapters.agent.runtimes.docker.storage_watch import REMEMBERED_MAX, StorageWatch
from core.containers.description import ClaimedService, Sighting
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.tools.compose import situations
from tests.unit.adapters.tools.compose.situations import ANONYMOUS, PEERS, container

SAMPLES_0_12 = Path(situations.__file__).with_name("samples-0.12.0")


def test_each_event_is_reported_before_the_next_one_undoes_it() -> None:
    watch, reports = StorageWatch(), []
    watch.on_change = lambda: reports.append(watch.sightings(["v"]))
    watch.listed(["v"])
    for exists in (True, False, True):
        watch.volume_changed("v", exists=exists)
    watch.listed(None)
    assert reports == [(Sighting("v", True),), (Sighting("v", False, True),), (Sighting("v", True, True),), None]


def test_only_the_newest_events_are_remembered() -> None:
    watch = StorageWatch()
    watch.listed([])
    for number in range(REMEMBERED_MAX + 1):
        watch.volume_changed(str(number), exists=False)
    assert [it.is_witnessed for it in watch.sightings(["0", "1"])] == [False, True]


def test_an_anonymous_volume_is_known_by_its_container() -> None:
    watch, source = StorageWatch(), "shop/db/anonymous:/data"
    watch.listed([ANONYMOUS])
    assert watch.sightings([source]) == ()
    watch.inspected(container("db", volume=ANONYMOUS))
    watch.volume_changed(ANONYMOUS, exists=False)
    assert watch.sightings([source]) == (Sighting(source, False, True),)


def test_a_path_that_blocks_keeps_its_state_and_one_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        watch, calls, release = StorageWatch(), [], threading.Event()
        watch.listed([])
        watch.paths = (str(tmp_path), str(tmp_path / "absent"))
        (tmp_path / "rows").touch()
        await watch.read_paths()
        monkeypatch.setattr(storage_watch, "INSPECTION_S", 0)
        monkeypatch.setattr(storage_watch, "_inspect", lambda paths: [] if release.wait() else paths)
        for _ in range(2):
            await watch.read_paths()
            calls.append(watch._inspection)
        states = [it.is_present for it in watch.sightings(watch.paths)]
        release.set()
        assert (states, calls[0]) == ([True, False], calls[1])

    monkeypatch.setattr(storage_watch, "INSPECTION_S", 60)
    run(test)


def test_the_storage_of_an_older_file_is_read_from_its_yaml(tmp_path: Path) -> None:
    text = (SAMPLES_0_12 / "shop.yaml").read_text()
    (tmp_path / "shop.yaml").write_text(text)
    (tmp_path / "torn.yaml").write_text(text.replace("  data:", "  data: ["))
    shop, torn = DeclarationFiles(tmp_path).read()
    assert shop.claims == (ClaimedService("db", PEERS["a"], storage=("/var/lib/shop/files", "shop_data")),)
    assert (torn.claims, torn.with_data) == ((), ("db",))


def test_a_directory_with_only_placeholders_and_runtime_files_has_no_data(tmp_path: Path) -> None:
    async def test() -> None:
        watch = StorageWatch()
        watch.listed([])
        watch.paths = (str(tmp_path),)
        await watch.read_paths()
        assert [it.is_present for it in watch.sightings(watch.paths)] == [False]
        (tmp_path / "base").mkdir()
        await watch.read_paths()
        assert [it.is_present for it in watch.sightings(watch.paths)] == [True]

    for name in (".gitkeep", "mysqld.pid", ".s.PGSQL.5432.lock"):
        (tmp_path / name).touch()
    os.mknod(tmp_path / ".s.PGSQL.5432", stat.S_IFSOCK)
    os.mkfifo(tmp_path / "control")
    run(test)


def test_a_volume_that_is_gone_after_a_restart_of_docker_was_not_seen_to_be_removed() -> None:
    watch = StorageWatch()
    watch.listed([])
    watch.volume_changed("v", exists=True)
    watch.listed(None)
    watch.listed([])
    assert watch.sightings(["v"]) == (Sighting("v", False),)
