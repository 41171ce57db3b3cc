"""Tests what the agent reports about claimed volumes and paths."""

import threading
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker import declaration_files, disk_reads, storage_watch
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


def test_a_path_that_hangs_is_unknown_and_delays_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths, release, readers = (str(tmp_path), "/hung"), threading.Event(), list[threading.Thread]()

    def sighting_of(path: str) -> Sighting:
        if path == "/hung":
            readers.append(threading.current_thread())
            release.wait()
        return Sighting(path, True)

    async def test() -> None:
        watch = StorageWatch()
        watch.path_seen(Sighting("/hung", False))
        monkeypatch.setattr(disk_reads, "WAIT_S", 0)
        await watch.read_paths(["/hung"])
        monkeypatch.setattr(disk_reads, "WAIT_S", 600)
        await watch.read_paths(paths)
        assert watch.sightings(paths) == (Sighting(paths[0], True),)
        monkeypatch.setattr(disk_reads, "BLOCKED_MAX", 1)
        assert await watch.disks.read("/other", lambda: True) is None
        release.set()
        while not watch.has_files("/hung"):
            await watch.read_paths(["/hung"])

    monkeypatch.setattr(storage_watch, "sighting_of", sighting_of)
    run(test)
    assert [thread.daemon for thread in readers] == [True, True]


@pytest.mark.parametrize(
    ("empty", "is_connected", "is_new"),
    [("bare", False, True), ("", False, True), ("x", False, False), ("bare", True, False)],
)
def test_files_that_appear_while_docker_is_not_watched_may_be_a_containers(
    empty: str, is_connected: bool, is_new: bool
) -> None:
    watch = StorageWatch()
    watch.listed([] if is_connected else None)
    watch.path_seen(Sighting("/d", False, directory=empty))
    watch.listed([])
    watch.path_seen(Sighting("/d", True, directory="bare"))
    assert watch.sightings(["/d"])[0].is_new == is_new
    watch.path_seen(Sighting("/d", True, directory="disk"))
    assert (watch.sightings(["/d"])[0].is_new, watch.former_directory("/d")) == (False, empty or "bare")


def test_a_disk_may_cover_a_directory_that_docker_has_created_unseen() -> None:
    watch = StorageWatch()
    watch.path_seen(Sighting("/d", False))
    watch.path_seen(Sighting("/d", True, directory="disk"))
    assert watch.former_directory("/d") == storage_watch.ANY_DIRECTORY


@pytest.mark.parametrize(("is_connected", "former"), [(False, "mount point"), (True, "")])
def test_a_disk_may_cover_the_files_of_an_earlier_boot(is_connected: bool, former: str) -> None:
    watch = StorageWatch()
    watch.listed([] if is_connected else None)
    watch.path_seen(Sighting("/d", True, directory="mount point"))
    watch.listed([])
    watch.path_seen(Sighting("/d", True, directory="disk"))
    assert watch.former_directory("/d") == former


@pytest.mark.parametrize(("is_late", "former"), [(True, storage_watch.ANY_DIRECTORY), (False, "")])
def test_anything_may_have_happened_to_a_path_of_which_only_the_peers_knew(is_late: bool, former: str) -> None:
    watch, calls = StorageWatch(), []
    watch.on_late_paths = lambda: calls.append("inspect")
    if is_late:
        watch.watch_only([])
    for _ in range(2):
        watch.watch_only(["/d", "/placed"], unplaced=["/d"])
        for path in ("/d", "/placed"):
            watch.path_seen(Sighting(path, True, directory="disk"))
    assert [sighting.is_new for sighting in watch.sightings(["/d", "/placed"])] == [is_late, False]
    assert (watch.former_directory("/d"), watch.former_directory("/placed")) == (former, "")
    assert calls == ["inspect"] * is_late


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
