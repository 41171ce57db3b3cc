"""Tests which placement the view of projects advises, and that it shows half a release."""

import pytest

from adapters.command.ls_tables import project_table
from core.facts.index import FactIndex
from core.facts.types import ProjectRecord
from core.types import Instant, PeerName
from core.views.hosts import projects
from core.views.placements import placement_items
from core.views.projects.placements import Placements
from crdt.fact import Origin
from tests.unit.core.playbook import HIGH, LOW, ME
from tests.unit.core.views.projects.placed_shop import PlacedShop, declaration

PEERS = {"a": ME, "b": LOW, "c": HIGH}
OLD, NEW = "a=app b=db", "a=app c=db"


def advised(on: str, lost: str = "", data_on: str = "", **declared: tuple[str, int]) -> str:
    records = {}
    for host, (words, serial) in declared.items():
        own = declaration(host, words)
        records[PEERS[host]] = ProjectRecord("1", host, own.words, own.placement, serial=serial)
    placements = Placements(FactIndex(Origin(ME, 1)), records, list(records), ())

    def is_reached(peer: PeerName) -> bool:
        return peer != PEERS.get(lost)

    def lacks_data(service: str, host: str) -> bool:
        return service == "db" and host != PEERS.get(data_on, host)

    return " ".join(placements.for_host(PEERS[on], placements.ranked((), is_reached, lacks_data)).record.words)


@pytest.mark.parametrize("host", PEERS)
def test_the_newest_placement_is_advised_also_on_a_host_that_it_has_dropped(host: str) -> None:
    assert advised(host, a=(OLD, 1), b=(OLD, 1), c=(NEW, 2)) == NEW


def test_a_lost_hosts_placement_is_not_advised() -> None:
    assert advised("a", lost="b", a=(NEW, 0), b=(OLD, 3), c=(NEW, 0)) == NEW


def test_a_placement_that_has_missed_a_move_of_data_is_not_advised_although_it_was_typed_last() -> None:
    assert advised("a", data_on="c", a=(OLD, 3), b=(OLD, 1), c=(NEW, 2)) == NEW


def test_the_serial_is_published_and_outranks_the_containers() -> None:
    shop = PlacedShop()
    shop.whole(serial=1)
    shop.declare(shop.home, words="home=db,web", serial=2, job_releases=("job 1 2 3 4 compose.yaml",))
    assert "on vps, and run 'weave compose-up home=db,web vps='" in shop.problems()["project-differs"]
    items = {it["Host"]: (it["Serial"], it["JobReleases"]) for it in placement_items(shop.vps.replica.facts)}
    assert items == {"vps": (1, ()), "home": (2, ("job 1 2 3 4 compose.yaml",))}


@pytest.mark.parametrize(
    ("images", "differ"),
    [
        (("shop:1", "shop:2"), True),
        (("host:5000/shop", "host:5000/shop:2"), True),
        (("shop@sha256:aa", "shop@sha256:bb"), True),
        (("shop", "docker.io/library/shop:latest"), False),
        (("shop:1", "sha256:" + "a" * 64), False),
    ],
)
def test_replicas_with_different_images_are_shown(images: tuple[str, str], differ: bool) -> None:
    shop = PlacedShop()
    shop.declare(words="home=web vps=web")
    for host, image in zip((shop.home, shop.vps), images, strict=True):
        shop.start(host, "web", image=image)
    assert shop.verdict() == ([], [])
    _, line = project_table(projects(shop.vps.replica.describe(Instant(0, 0)), shop.vps.replica.facts))
    assert line.endswith("different images on home and on vps") == differ
    assert ("web runs different images on home and on vps" in shop.why("shop")) == differ
