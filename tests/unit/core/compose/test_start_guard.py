"""Tests which containers an agent refuses, stops and starts again, and what it reports about them."""

from dataclasses import replace
from typing import Any

import pytest

from core.compose import claim_upkeep
from core.compose.claimed_storage import WARNING_MS
from core.containers.description import STOPPED, ClaimedService, Declaration, Description, Sighting
from core.effects import StartContainer, StopContainer
from core.events import (
    ContainerInspected,
    ContainerMissing,
    ContainersListed,
    ContainerStarted,
    ProjectsDeclared,
    StartRequested,
)
from core.facts.types import RefusalRecord
from core.health.problems import Problem
from tests.unit.core.compose.compose_hosts import ComposeContainer, ConnectedHost
from tests.unit.core.views.projects.placed_shop import PLACEMENT, PlacedShop, declaration

APPLIED_MS = 1_000
DISK, EMPTY, GONE = Sighting("/db", True, exists=True), Sighting("/db", False, exists=True), Sighting("/db", False)
DB = {"storage": ("/db",), "created_ms": APPLIED_MS + 1, "has_restart_policy": True}
UNMOUNTED, MOUNTED = {"absent_disks": ("/mnt",), "disks": ()}, {"absent_disks": (), "disks": ("/mnt",)}


def see(host: ConnectedHost, sighting: Sighting, words: str = PLACEMENT, **claim: Any) -> None:
    """Report a file that places db on a host, and the state of its storage."""
    config, has_volumes, engine = host.replica.config, claim.pop("has_volumes", True), claim.pop("engine", "first")
    claimed = ClaimedService("db", config.peer, **{"generation": 1, "storage": (sighting.source,), **claim})
    file = declaration(config.nickname, words, claims=(claimed,), applied_ms=APPLIED_MS)
    host.happens(ProjectsDeclared((file,), (sighting,), has_volumes, engine=engine))


def stopped(service: str = "db", **fields: Any) -> Description:
    fields = {"storage": ("/jobs",), **fields} if service == "queue" else fields
    return Description("c" * 64, f"shop-{service}-1", STOPPED, project="shop", service=service, **(DB | fields))


def request(host: ConnectedHost, service: str = "db", **fields: Any) -> str:
    """Ask as the plugin does about a new container, which Docker then describes as stopped."""
    container = stopped(service, **fields)
    host.happens(StartRequested(container))
    answer = host.replica.starts.answer_for(container.id)
    host.happens(ContainerInspected(container))
    return answer


def start(shop: PlacedShop, host: ConnectedHost, **fields: Any) -> ComposeContainer:
    """Start db where the plugin is not asked."""
    container = shop.start(host, "db", "bridge:shop_default", state=STOPPED, **(DB | fields))
    host.happens(ContainerStarted(container.description.id))
    container.change(state="ready", started_ms=host.book.wall_ms)
    return container


def is_warned(shop: PlacedShop) -> bool:
    return "without the data that it had in /db" in shop.problems().get(Problem.SERVICE_WITHOUT_DATA, "")


@pytest.fixture
def shop() -> PlacedShop:
    """db has used its disk at home."""
    placed = PlacedShop()
    placed.home.book.wall_ms = APPLIED_MS
    placed.declare(placed.vps, applied_ms=APPLIED_MS)
    see(placed.home, DISK)
    placed.wait()
    return placed


@pytest.mark.parametrize(
    ("sightings", "warns"),
    [
        ([], False),
        ([EMPTY], True),
        ([GONE, EMPTY], True),
        ([GONE, DISK], False),
        ([GONE, replace(EMPTY, is_expendable=True)], False),
        ([replace(DISK, has_retired_disk=True), DISK], True),
        ([replace(DISK, has_retired_disk=True), replace(DISK, has_new_disk=True), DISK], False),
    ],
    ids=["intact", "emptied", "deleted", "restored", "a new log file", "a retired disk", "mounted again"],
)
def test_files_prevent_no_start_but_an_empty_directory_is_reported(
    shop: PlacedShop, sightings: list[Sighting], warns: bool
) -> None:
    for sighting in sightings:
        see(shop.home, sighting)
    shop.wait()
    assert request(shop.home) == ""
    start(shop, shop.home)
    see(shop.home, DISK)
    assert (shop.home.controls, is_warned(shop)) == ([], warns)


@pytest.mark.parametrize("end", ["a week", "compose-up"])
def test_the_warning_outlasts_a_restart_and_is_no_outage(shop: PlacedShop, end: str) -> None:
    shop.start(shop.vps, "web")
    see(shop.home, EMPTY)
    db = shop.start(shop.home, "db", state=STOPPED, **DB)
    for _ in range(2):
        shop.home.happens(ContainerStarted(db.description.id))
        db.change(state="ready", started_ms=shop.home.book.wall_ms)
        see(shop.home, DISK)
        assert shop.verdict() == ([], [Problem.SERVICE_WITHOUT_DATA])
    if end == "a week":
        assert WARNING_MS - 60_000 < shop.home.timers[claim_upkeep.WARNING_TIMER] - shop.home.book.now_ms <= WARNING_MS
        shop.home.book.wall_ms += WARNING_MS
        shop.home.process(shop.home.book.fire_timer(claim_upkeep.WARNING_TIMER))
    else:
        see(shop.home, DISK, generation=2)
    assert not is_warned(shop)


@pytest.mark.parametrize(("start_s", "warns"), [(1, False), (3, True), (5, False)], ids=["before", "during", "after"])
def test_a_start_that_docker_reports_late_is_compared_with_the_empty_time(
    shop: PlacedShop, start_s: int, warns: bool
) -> None:
    for sighting, at_s in ((EMPTY, 2), (DISK, 4)):
        shop.home.book.wall_ms = 1000 * at_s
        see(shop.home, sighting, has_volumes=False)
    see(shop.home, DISK)
    shop.start(shop.home, "db", **DB, started_ms=1000 * start_s)
    assert is_warned(shop) == warns


def test_a_start_after_force_raises_no_warning(shop: PlacedShop) -> None:
    for generation in (1, 2):
        see(shop.home, EMPTY, generation=generation)
    see(shop.home, DISK, generation=2)
    # Docker reports the start only after the container has filled the directory.
    shop.start(shop.home, "db", **DB, started_ms=shop.home.book.wall_ms)
    assert not is_warned(shop)


def test_a_first_start_and_a_drained_queue_raise_no_warning() -> None:
    shop = PlacedShop()
    see(shop.home, EMPTY)
    db = start(shop, shop.home)
    for sighting in (DISK, EMPTY):
        see(shop.home, sighting)
    db.stop()
    shop.home.happens(ContainerStarted(db.description.id))
    db.change(state="ready", started_ms=shop.home.book.wall_ms)
    assert not is_warned(shop)


@pytest.mark.parametrize("service", ["db", "web", ""], ids=["with data", "on a share", "one-off"])
def test_any_writer_needs_its_disk_even_before_docker_responds(shop: PlacedShop, service: str) -> None:
    see(shop.home, DISK, "home=db,web", has_volumes=False)
    assert "writes to the disk or share at /mnt, which is not mounted" in request(shop.home, service, **UNMOUNTED)


def test_a_refusal_passes_on_no_escape_codes(shop: PlacedShop) -> None:
    assert "'/mnt/\\x1b[2J'" in request(shop.home, absent_disks=("/mnt/\x1b[2J",))


def test_a_reader_runs_without_its_disk_and_is_reported_meanwhile(shop: PlacedShop) -> None:
    shop.start(shop.home, "db", **DB)
    web = shop.start(shop.vps, "web", absent_read_disks=("/mnt",))
    assert (shop.vps.controls, shop.verdict()) == ([], ([], [Problem.SERVICE_WITHOUT_DATA]))
    assert "web runs without the disk or share at /mnt" in shop.why("shop")[0]
    web.change(absent_read_disks=())
    assert shop.verdict() == ([], [])
    web.change(absent_read_disks=("/mnt",))
    shop.stop(web)
    assert not shop.vps.replica.facts.has(RefusalRecord)


def test_a_service_that_runs_without_its_network_is_down(shop: PlacedShop) -> None:
    shop.start(shop.vps, "web")
    shop.start(shop.home, "db", **DB, lacking_network="shop_default")
    assert shop.verdict() == (["db"], [Problem.NETWORK_LOCAL])
    assert "db runs without its network shop_default" in shop.why("shop")[0]


def test_a_reinstalled_host_waits_for_the_data_of_its_former_self(shop: PlacedShop) -> None:
    see(shop.home, GONE, engine="second")
    assert "db would run without its data, which was in /db" in request(shop.home)
    assert request(shop.home, storage=("/moved",)) == ""
    request(shop.home)
    see(shop.home, DISK, engine="second")
    # The files may be a restore that is still running.
    assert (shop.home.controls, request(shop.home)) == ([], "")
    see(shop.home, GONE, engine="second")
    assert request(shop.home) == ""


def test_force_accepts_the_loss(shop: PlacedShop) -> None:
    see(shop.home, EMPTY, engine="second")
    assert request(shop.home)
    see(shop.home, EMPTY, engine="second", generation=2)
    assert (shop.home.controls, request(shop.home)) == ([], "")


@pytest.mark.parametrize(
    ("service", "fields", "starts"),
    [
        ("db", {}, False),
        ("db", {"created_ms": 0}, False),
        ("web", {}, True),
        ("queue", {}, False),
        ("queue", {"storage": ()}, True),
        ("queue", {"created_ms": 0}, True),
    ],
    ids=["elsewhere", "left over", "placed here", "new", "new without data", "older than the placement"],
)
def test_only_a_service_with_data_must_be_placed(shop: PlacedShop, service: str, fields: dict, starts: bool) -> None:
    assert (request(shop.vps, service, **fields) == "") == starts


@pytest.mark.parametrize(("words", "starts"), [(("home=db", "vps"), True), (("home", "vps"), False), (("vps=",), True)])
def test_a_new_service_starts_on_the_only_host_that_can_get_it(shop: PlacedShop, words: tuple, starts: bool) -> None:
    shop.vps.happens(ProjectsDeclared((replace(declaration("vps", applied_ms=APPLIED_MS), words=words),)))
    assert (request(shop.vps, "queue") == "") == starts


def test_a_renamed_service_is_judged_by_the_data_that_it_mounts(shop: PlacedShop) -> None:
    shop.vps.happens(ProjectsDeclared((replace(declaration("vps"), words=("home=db", "vps")),)))
    assert request(shop.home, "postgres") == ""
    assert "has its data on home" in request(shop.vps, "postgres")
    see(shop.home, EMPTY, engine="second")
    assert "without its data" in request(shop.home, "postgres")


def test_a_new_service_that_plain_compose_has_started_has_a_claim_too(shop: PlacedShop) -> None:
    file = replace(declaration("vps", applied_ms=APPLIED_MS), words=("home=db", "vps"))
    shop.vps.happens(ProjectsDeclared((file,), ()))
    queue = shop.start(shop.vps, "queue", **(DB | {"storage": ("/jobs",)}))
    shop.vps.happens(ProjectsDeclared((file,), (replace(DISK, source="/jobs"),), engine="first"))
    queue.stop()
    shop.vps.happens(ProjectsDeclared((file,), (replace(GONE, source="/jobs"),), engine="second"))
    assert "which was in /jobs" in request(shop.vps, "queue")


def test_a_refused_container_stays_refused_when_the_file_is_written_again(shop: PlacedShop) -> None:
    assert request(shop.vps, "queue")
    shop.declare(shop.vps, applied_ms=2 * APPLIED_MS)
    assert request(shop.vps, "queue")


def test_a_second_database_is_killed_at_every_start_and_every_host_says_why(shop: PlacedShop) -> None:
    db = start(shop, shop.vps)
    db.stop()
    shop.vps.happens(ContainerStarted(db.description.id))
    db.change(state="ready")
    assert shop.vps.controls == [StopContainer(db.description.id, is_abrupt=True)] * 2
    db.stop()
    assert "shop-db-1 may not run on vps: db has its data on home" in shop.problems(shop.home)[Problem.SERVICE_REFUSED]
    shop.vps.happens(ContainerMissing(db.description.id))
    assert not shop.vps.replica.facts.has(RefusalRecord)


@pytest.mark.parametrize("words", ["home= vps=db,web", "vps=db,web"])
def test_an_abandoned_database_is_stopped_gently_and_not_resolved(shop: PlacedShop, words: str) -> None:
    old, web = shop.start(shop.home, "db", **DB), shop.start(shop.vps, "web")
    shop.wait()
    assert shop.resolve(web, "db.") == list(old.addresses.values())
    see(shop.vps, DISK, words, generation=2, replaces=(f"db {shop.home.replica.config.peer} 1",))
    shop.wait()
    assert (shop.home.controls, shop.resolve(web, "db.")) == ([StopContainer(old.description.id, False)], [])
    old.stop()
    assert "db has moved to vps" in request(shop.home)


def test_projects_whose_placements_share_no_host_stay_apart() -> None:
    shop = PlacedShop()
    see(shop.home, DISK, "home=db,web")
    shop.start(shop.home, "db", **DB)
    see(shop.vps, DISK, "vps=db,web", generation=2, replaces=(f"db {shop.home.replica.config.peer} 1",))
    web = shop.start(shop.vps, "web")
    shop.wait()
    assert (shop.home.controls, shop.resolve(web, "db.")) == ([], [])


@pytest.mark.parametrize(("disks", "resumes"), [(("/mnt",), True), ((), False)], ids=["mounted", "retired"])
def test_only_its_disk_starts_a_stopped_container_again(shop: PlacedShop, disks: tuple, resumes: bool) -> None:
    db = start(shop, shop.home, **UNMOUNTED, has_restart_policy=False)
    db.stop()
    headline, advice, *_ = shop.why("shop")
    assert "shop-db-1 may not run on home: db writes to the disk or share at /mnt" in headline
    assert "mount it, and it starts by itself" in advice
    db.change(absent_disks=(), disks=disks)
    ident = db.description.id
    assert shop.home.controls == [StopContainer(ident, is_abrupt=True), *[StartContainer(ident)] * resumes]
    assert Problem.SERVICE_REFUSED not in shop.problems()


@pytest.mark.parametrize(("service", "has_policy", "starts"), [("db", True, 1), ("db", False, 0), ("", True, 0)])
def test_a_refused_start_is_repeated_only_for_a_service_with_a_restart_policy(
    shop: PlacedShop, service: str, has_policy: bool, starts: int
) -> None:
    request(shop.home, service, **UNMOUNTED, has_restart_policy=has_policy)
    shop.home.happens(ContainerInspected(stopped(service, **MOUNTED, has_restart_policy=has_policy)))
    assert len(shop.home.controls) == starts


def test_one_retired_disk_of_two_starts_nothing(shop: PlacedShop) -> None:
    request(shop.home, absent_disks=("/mnt", "/old"))
    shop.home.happens(ContainerInspected(stopped(**MOUNTED)))
    assert shop.home.controls == []


def test_a_one_off_container_that_was_stopped_is_never_started(shop: PlacedShop) -> None:
    job = start(shop, shop.home, **UNMOUNTED, has_restart_policy=False)
    shop.home.controls.clear()
    shop.home.happens(ContainerStarted(job.description.id))
    job.change(service="")
    job.stop(**MOUNTED)
    assert list(map(type, shop.home.controls)) == [StopContainer]


def test_a_container_under_a_late_disk_is_restarted_once(shop: PlacedShop) -> None:
    db = start(shop, shop.home, **UNMOUNTED)
    db.stop(**MOUNTED)
    shop.home.happens(ContainerStarted(db.description.id))
    db.change(state="ready", **UNMOUNTED)
    db.stop(**MOUNTED)
    assert list(map(type, shop.home.controls)) == [StopContainer, StartContainer, StopContainer]


def test_a_running_container_keeps_the_disks_with_which_it_has_started(shop: PlacedShop) -> None:
    db = start(shop, shop.home, **MOUNTED)
    db.change(**UNMOUNTED)
    assert shop.home.controls == []
    shop.home.happens(ContainerStarted(db.description.id))
    db.change()
    assert shop.home.controls == [StopContainer(db.description.id, is_abrupt=True)]


def test_files_that_a_container_writes_on_a_reinstalled_host_are_no_restore(shop: PlacedShop) -> None:
    see(shop.home, EMPTY, engine="second")
    db = shop.start(shop.home, "db", "bridge:shop_default", state=STOPPED, **DB)
    shop.home.happens(ContainerStarted(db.description.id))
    see(shop.home, DISK, engine="second")
    db.change(state="ready")
    assert shop.home.controls == [StopContainer(db.description.id, is_abrupt=True)]


def test_nor_are_they_before_the_reinstalled_host_has_a_placement(shop: PlacedShop) -> None:
    def see_without_file(sighting: Sighting) -> None:
        shop.home.happens(ProjectsDeclared((), (sighting,), has_all_files=False, engine="second"))

    see_without_file(GONE)
    # Only the containers of placed projects are described with their storage.
    db = start(shop, shop.home, storage=())
    see_without_file(DISK)
    db.stop()
    see(shop.home, DISK, engine="second")
    assert "which was in /db" in request(shop.home)


def test_a_new_volume_stays_its_own_while_the_host_is_out_of_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, created = PlacedShop(), Sighting("v", True, is_witnessed=True, is_new=True)
    see(shop.home, created)
    start(shop, shop.home, storage=("v",))
    with monkeypatch.context() as patched:
        patched.setattr(claim_upkeep, "has_recovered", lambda _context: False)
        see(shop.home, created)
    see(shop.home, created)
    assert (shop.home.controls, request(shop.home, storage=("v",))) == ([], "")


def test_a_refusal_ends_with_a_container_that_was_removed_unseen(shop: PlacedShop) -> None:
    request(shop.vps)
    shop.vps.happens(ContainersListed(()))
    assert not shop.vps.replica.facts.has(RefusalRecord)


def test_a_replica_is_not_stopped_for_the_claim_of_another_replica() -> None:
    shop, words = PlacedShop(), "home=db vps=db"
    see(shop.home, DISK, words)
    see(shop.vps, DISK, words, generation=2, replaces=(f"db {shop.home.replica.config.peer} 1",))
    shop.wait()
    assert request(shop.home) == ""


def test_a_placed_service_without_data_starts_despite_another_hosts_claim(shop: PlacedShop) -> None:
    shop.declare(shop.vps, words="home=web vps=db", with_data=())
    shop.wait()
    assert request(shop.vps, storage=()) == ""


def test_a_service_that_no_longer_has_data_is_not_refused_for_its_former_data(shop: PlacedShop) -> None:
    # A running container keeps the ended claim published.
    start(shop, shop.home)
    see(shop.home, GONE, engine="second")
    file = declaration("home", with_data=(), applied_ms=APPLIED_MS)
    shop.home.happens(ProjectsDeclared((file,), (GONE,), True))
    assert request(shop.home) == ""
    shop.declare(shop.home, words="home=web vps=web", with_data=(), applied_ms=APPLIED_MS)
    assert request(shop.home, created_ms=0) == ""


def test_a_refused_container_is_started_only_once_docker_responds(shop: PlacedShop) -> None:
    see(shop.home, DISK, has_volumes=False)
    request(shop.home, **UNMOUNTED)
    shop.home.happens(ContainerInspected(stopped(**MOUNTED)))
    assert shop.home.controls == []
    see(shop.home, DISK)
    assert shop.home.controls == [StartContainer("c" * 64)]


def test_a_host_with_a_damaged_file_is_still_resolved(shop: PlacedShop) -> None:
    db, web = shop.start(shop.home, "db", **DB), shop.start(shop.vps, "web")
    shop.home.happens(ProjectsDeclared((Declaration("shop", error="cannot be read"),)))
    shop.wait()
    assert shop.resolve(web, "db.") == list(db.addresses.values())
