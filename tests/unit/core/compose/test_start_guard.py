"""Tests which containers an agent refuses, stops and starts again, and what it reports about them."""

from dataclasses import replace
from typing import Any

import pytest

from core.compose import claim_upkeep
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
DISK = Sighting("/db", True, inode=2, directory="disk")
BARE = Sighting("/db", False, inode=9, directory="mount point")
BLANK = Sighting("/db", False, inode=2, directory="new disk")
DB = {"storage": ("/db",), "created_ms": APPLIED_MS + 1, "has_restart_policy": True}


def see(host: ConnectedHost, sighting: Sighting, words: str = PLACEMENT, **claim: Any) -> None:
    """Report a file that places db on a host, and the state of its storage."""
    config, has_volumes = host.replica.config, claim.pop("has_volumes", True)
    claimed = ClaimedService("db", config.peer, **{"generation": 1, "storage": (sighting.source,), **claim})
    file = declaration(config.nickname, words, claims=(claimed,), applied_ms=APPLIED_MS)
    host.happens(ProjectsDeclared((file,), (sighting,), has_volumes))


def request(host: ConnectedHost, service: str = "db", **fields: Any) -> str:
    """Ask as the plugin does about a new container, which Docker then describes as stopped."""
    fields = {"storage": ("/jobs",), **fields} if service == "queue" else fields
    container = Description("c" * 64, f"shop-{service}-1", STOPPED, project="shop", service=service, **(DB | fields))
    host.happens(StartRequested(container))
    answer = host.replica.starts.answer_for(container.id)
    host.happens(ContainerInspected(container))
    return answer


def start(shop: PlacedShop, host: ConnectedHost, **fields: Any) -> ComposeContainer:
    """Start db where the plugin is not asked."""
    container = shop.start(host, "db", "bridge:shop_default", state=STOPPED, **(DB | fields))
    host.happens(ContainerStarted(container.description.id))
    container.change(state="ready")
    return container


@pytest.fixture
def shop() -> PlacedShop:
    """db has used its disk at home."""
    placed = PlacedShop()
    placed.declare(placed.vps, applied_ms=APPLIED_MS)
    see(placed.home, DISK)
    placed.wait()
    return placed


@pytest.mark.parametrize(
    ("sightings", "starts"),
    [
        ([], True),
        ([BARE], False),
        ([BLANK], False),
        ([Sighting("/db", False)], False),
        ([BARE, DISK], True),
        ([replace(DISK, is_present=False)], True),
        ([BLANK, replace(BLANK, is_present=True)], True),
        ([replace(BARE, is_present=True, is_new=True)], False),
        ([replace(BARE, is_present=True, is_new=True), DISK], True),
        ([BARE, DISK, replace(BARE, is_present=True)], False),
        ([BARE, DISK, BLANK, replace(BARE, is_present=True)], False),
        ([replace(DISK, covers=BARE.directory), DISK, replace(BARE, is_present=True)], False),
    ],
    ids=[
        *("intact", "bare", "blank", "gone", "late", "emptied", "restored", "filled at boot", "filled, then mounted"),
        *("filled at an earlier boot", "the same after a blank disk", "filled under a late disk"),
    ],
)
def test_a_container_starts_only_with_its_files(shop: PlacedShop, sightings: list[Sighting], starts: bool) -> None:
    for sighting in sightings:
        see(shop.home, sighting)
    assert (request(shop.home) == "") == starts


def test_a_start_at_a_boot_is_judged_before_docker_responds(shop: PlacedShop) -> None:
    see(shop.home, BARE, has_volumes=False)
    assert "which was in /db; mount the disk" in request(shop.home)


def test_a_container_that_no_longer_mounts_the_missing_path_starts(shop: PlacedShop) -> None:
    see(shop.home, BARE)
    assert request(shop.home, storage=("/moved",)) == ""


def test_force_accepts_other_storage(shop: PlacedShop) -> None:
    see(shop.home, BLANK)
    assert request(shop.home)
    see(shop.home, BLANK, generation=2)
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


@pytest.mark.parametrize(("sighting", "starts"), [(DISK, True), (BLANK, False)])
def test_a_renamed_service_is_judged_by_the_data_that_it_mounts(
    shop: PlacedShop, sighting: Sighting, starts: bool
) -> None:
    shop.vps.happens(ProjectsDeclared((replace(declaration("vps"), words=("home=db", "vps")),)))
    see(shop.home, sighting)
    assert (request(shop.home, "postgres") == "") == starts
    assert "has its data on home" in request(shop.vps, "postgres")


def test_a_new_service_that_plain_compose_has_started_needs_its_disk_too(shop: PlacedShop) -> None:
    file = replace(declaration("vps", applied_ms=APPLIED_MS), words=("home=db", "vps"))
    shop.vps.happens(ProjectsDeclared((file,), ()))
    queue = shop.start(shop.vps, "queue", **(DB | {"storage": ("/jobs",)}))
    shop.vps.happens(ProjectsDeclared((file,), (replace(DISK, source="/jobs"),)))
    queue.stop()
    shop.vps.happens(ProjectsDeclared((file,), (replace(BARE, source="/jobs"),)))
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


@pytest.mark.parametrize(("later", "resumes"), [(DISK, True), (replace(BLANK, is_present=True), False)])
def test_only_its_own_disk_starts_a_stopped_container_again(shop: PlacedShop, later: Sighting, resumes: bool) -> None:
    see(shop.home, BARE)
    db = start(shop, shop.home)
    db.stop()
    headline, advice, *_ = shop.why("shop")
    assert "shop-db-1 may not run on home: db would run without its data, which was in /db" in headline
    assert "mount the disk that has it, and it starts by itself" in advice
    see(shop.home, later)
    ident = db.description.id
    assert shop.home.controls == [StopContainer(ident, is_abrupt=True), *[StartContainer(ident)] * resumes]
    assert Problem.SERVICE_REFUSED not in shop.problems()


@pytest.mark.parametrize("has_restart_policy", [False, True])
def test_a_refused_start_is_repeated_only_under_a_restart_policy(shop: PlacedShop, has_restart_policy: bool) -> None:
    see(shop.home, BARE)
    request(shop.home, has_restart_policy=has_restart_policy)
    see(shop.home, DISK)
    assert len(shop.home.controls) == has_restart_policy


def test_a_container_under_a_late_disk_is_restarted_once(shop: PlacedShop) -> None:
    db = start(shop, shop.home, covered=("/db",))
    db.stop(covered=())
    shop.home.happens(ContainerStarted(db.description.id))
    db.change(state="ready", covered=("/db",))
    db.stop(covered=())
    assert list(map(type, shop.home.controls)) == [StopContainer, StartContainer, StopContainer]


@pytest.mark.parametrize("sighting", [BARE, Sighting("/db", False)])
def test_a_running_container_keeps_a_directory_that_is_moved_away(shop: PlacedShop, sighting: Sighting) -> None:
    db = start(shop, shop.home)
    see(shop.home, sighting)
    assert shop.home.controls == []
    shop.home.happens(ContainerStarted(db.description.id))
    see(shop.home, BARE)
    db.change(state="ready")
    assert shop.home.controls == [StopContainer(db.description.id, is_abrupt=True)]


def test_files_that_a_container_writes_before_it_is_described_are_no_restore(shop: PlacedShop) -> None:
    see(shop.home, BLANK)
    db = shop.start(shop.home, "db", "bridge:shop_default", state=STOPPED, **DB)
    shop.home.happens(ContainerStarted(db.description.id))
    see(shop.home, replace(BLANK, is_present=True))
    db.change(state="ready")
    assert shop.home.controls == [StopContainer(db.description.id, is_abrupt=True)]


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


def test_a_service_that_no_longer_has_data_is_not_refused_for_its_former_disk(shop: PlacedShop) -> None:
    # A running container keeps the ended claim published.
    start(shop, shop.home)
    see(shop.home, BARE)
    file = declaration("home", with_data=(), applied_ms=APPLIED_MS)
    shop.home.happens(ProjectsDeclared((file,), (BARE,), True))
    assert request(shop.home) == ""
    shop.declare(shop.home, words="home=web vps=web", with_data=(), applied_ms=APPLIED_MS)
    assert request(shop.home, created_ms=0) == ""


def test_a_refused_container_is_started_only_once_docker_responds(shop: PlacedShop) -> None:
    see(shop.home, BARE, has_volumes=False)
    request(shop.home)
    see(shop.home, DISK, has_volumes=False)
    assert shop.home.controls == []
    see(shop.home, DISK)
    assert shop.home.controls == [StartContainer("c" * 64)]


def test_a_host_with_a_damaged_file_is_still_resolved(shop: PlacedShop) -> None:
    db, web = shop.start(shop.home, "db", **DB), shop.start(shop.vps, "web")
    shop.home.happens(ProjectsDeclared((Declaration("shop", error="cannot be read"),)))
    shop.wait()
    assert shop.resolve(web, "db.") == list(db.addresses.values())
