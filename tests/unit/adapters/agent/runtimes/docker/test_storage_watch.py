"""Tests what the agent reports about claimed volumes and paths."""

import asyncio
import threading
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import declaration_files, disk_reads
from adapters.agent.runtimes.docker.declaration_files import DeclarationFiles
from adapters.agent.runtimes.docker.disk_reads import DiskReads
from adapters.agent.runtimes.docker.storage_watch import REMEMBERED_MAX, StorageWatch
from core.compose.disks import Disks
from core.containers.description import ClaimedService, Sighting
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.tools.compose import situations
from tests.unit.adapters.tools.compose.situations import ANONYMOUS, PEERS, container

SAMPLES_0_12 = Path(situations.__file__).with_name("samples-0.12.0")


@pytest.mark.parametrize(
    ("absent", "mounted", "known", "expected"),
    [
        ("/a/b", ("/a",), ("/a",), (True, False)),
        ("/a/b", ("/a", "/a/b"), ("/a", "/a/b"), (False, False)),
        ("/a", ("/a/b",), ("/a/b",), (False, False)),
        ("/branch", ("/a",), ("/a",), (False, False)),
        ("/a/b", ("/a/b",), (), (False, True)),
    ],
    ids=["retired", "back", "a retired parent", "a retired branch of a pool", "retired and back"],
)
def test_only_a_paths_own_disk_is_reported_as_retired(
    absent: str, mounted: tuple, known: tuple, expected: tuple
) -> None:
    watch, files = StorageWatch(), Sighting("/a/b/db", True)
    watch.with_disks(files.source, None, Disks(absent=(absent,)), (absent, *known))
    first, second = (watch.with_disks(files.source, files, Disks(mounted), known) for _ in range(2))
    assert (first.has_retired_disk, first.has_new_disk, second.has_retired_disk) == (*expected, False)


def test_each_event_is_reported_before_the_next_one_undoes_it() -> None:
    watch, reports = StorageWatch(), []
    watch.on_change = lambda: reports.append(watch.sightings(["v"]))
    watch.listed(["v"])
    for exists in (True, False, True):
        watch.volume_changed("v", exists=exists)
    watch.listed(None)
    assert reports == [(Sighting("v", True),), (Sighting("v", False, True),), (Sighting("v", True, True),), ()]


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


def test_a_path_that_hangs_is_unknown_and_delays_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    release, readers = threading.Event(), list[threading.Thread]()

    def read(path: str) -> str:
        if path == "/hung":
            readers.append(threading.current_thread())
            release.wait()
        return path

    async def test() -> None:
        reads = DiskReads()
        monkeypatch.setattr(disk_reads, "WAIT_S", 0.05)
        while "/after" not in await reads.read_all(["/before", "/hung", "/after"], read):
            pass
        monkeypatch.setattr(disk_reads, "WAIT_S", 600)
        assert list(await reads.read_all(["/hung", "/before"], read)) == ["/before"]
        monkeypatch.setattr(disk_reads, "BLOCKED_MAX", 1)
        assert (await reads.read("/other", lambda: True), await reads.read_all(["/other"], read)) == (None, {})
        release.set()
        while not await reads.read_all(["/hung"], read):
            await asyncio.sleep(0)

    run(test)
    assert all(thread.daemon for thread in readers)


def test_the_volumes_of_a_data_root_without_its_disk_are_unknown() -> None:
    watch = StorageWatch()
    watch.listed(["v"])
    watch.lacks_data_root = True
    assert watch.sightings(["v", "other"]) == ()


def test_a_pruned_volume_was_removed_on_purpose() -> None:
    watch = StorageWatch()
    watch.listed(["kept", "pruned"])
    watch.pruned(["kept"])
    assert watch.sightings(["kept", "pruned"]) == (Sighting("kept", True), Sighting("pruned", False, True))


def test_projects_beyond_the_limit_do_not_count_as_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declaration_files, "PROJECTS_MAX", 1)
    files, complete = DeclarationFiles(tmp_path), []
    for name in "ab":
        (tmp_path / f"{name}.yaml").touch()
        files.read()
        complete.append(files.has_read_all)
    assert complete == [True, False]


def test_the_storage_of_an_older_file_is_read_from_its_yaml(tmp_path: Path) -> None:
    text = (SAMPLES_0_12 / "shop.yaml").read_text()
    (tmp_path / "shop.yaml").write_text(text)
    (tmp_path / "torn.yaml").write_text(text.replace("  data:", "  data: ["))
    shop, torn = DeclarationFiles(tmp_path).read()
    assert shop.claims == (ClaimedService("db", PEERS["a"], storage=("/var/lib/shop/files", "shop_data")),)
    assert (torn.claims, torn.with_data) == ((), ("db",))


def test_a_volume_that_is_gone_after_a_restart_of_docker_was_not_seen_to_be_removed() -> None:
    watch = StorageWatch()
    watch.listed([])
    watch.volume_changed("v", exists=True)
    watch.listed(None)
    watch.listed([])
    assert watch.sightings(["v"]) == (Sighting("v", False),)
