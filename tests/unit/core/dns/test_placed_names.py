"""Tests which names keep resolving while their host is unreachable."""

import pytest

from adapters.agent.http.status_text import dns_text
from core.dns.placed_names import PlacedNames
from core.events import NameLookup, PolicyExplain, RemovePeers
from core.types import Instant
from tests.unit.core.views.projects.placed_shop import PlacedShop


@pytest.fixture
def shop() -> PlacedShop:
    return PlacedShop()


def test_a_placed_service_keeps_its_last_address_and_why_says_so(shop: PlacedShop) -> None:
    db, web = shop.whole()
    proxy = shop.run(shop.vps, "proxy-nginx-1", "shop_default")
    shop.disconnect()
    for client, name in ((web, "db"), (web, "shop-db-1.shop_default"), (proxy, "db")):
        assert shop.resolve(client, name) == [db.addresses["shop_default"]]
    assert "db" in shop.project().failures
    assert "served although home is unreachable, because the service is placed there" in shop.why("db")
    assert "home, the host of shop-db-1, is unreachable" in shop.vps.command(PolicyExplain("shop-web-1", "db", "80"))


def test_a_reachable_replica_wins_and_another_projects_service_does_not(shop: PlacedShop) -> None:
    db, web = shop.whole()
    shop.disconnect()
    foreign = shop.run(shop.vps, "blog-db-1", "shop_default")
    proxy = shop.run(shop.vps, "proxy-nginx-1", "shop_default")
    assert shop.resolve(web, "db") == [db.addresses["shop_default"]]
    assert shop.resolve(proxy, "db") == [foreign.addresses["shop_default"]]
    replica = shop.start(shop.vps, "db")
    assert shop.resolve(web, "db") == [replica.addresses["shop_default"]]


def test_after_a_forced_move_the_abandoned_database_is_withheld(shop: PlacedShop) -> None:
    _, web = shop.whole()
    shop.disconnect()
    shop.declare(shop.vps, words="vps=db,web home=")
    assert shop.resolve(web, "db") == []


def test_a_removed_hosts_names_go(shop: PlacedShop) -> None:
    _, web = shop.whole()
    shop.disconnect()
    shop.vps.command(RemovePeers(("home",)))
    shop.wait()
    assert shop.resolve(web, "db") == []


@pytest.mark.parametrize(("network", "is_declared"), [("weave", True), ("shop_default", False)])
def test_other_names_are_withheld_as_ever(shop: PlacedShop, network: str, is_declared: bool) -> None:
    shop.declare(shop.home, *[shop.vps] * is_declared)
    db, web = shop.start(shop.home, "db", network), shop.start(shop.vps, "web", network)
    shop.wait()
    assert shop.resolve(web, "db") == [db.addresses[network]]
    shop.disconnect()
    assert shop.resolve(web, "db") == []


def test_the_status_calls_a_record_withheld_only_when_it_is(shop: PlacedShop) -> None:
    def remarks() -> list[str]:
        lines = dns_text(shop.vps.replica.describe(Instant(0, 0))).splitlines()
        return [line.partition(" - ")[2] for line in lines if line.startswith("db.")]

    shop.whole()
    shop.disconnect()
    assert remarks() == ["last-known: unreachable!"]
    shop.start(shop.vps, "db")
    assert remarks() == ["", "withheld: unreachable!"]


def test_a_revocation_alone_ends_the_placed_names_of_a_host(shop: PlacedShop) -> None:
    shop.whole()
    shop.disconnect()
    context, home = shop.vps.replica._context, shop.home.replica.config.peer
    placed = PlacedNames(context)
    placed.refresh()
    assert placed.includes(home, "shop", "db")
    context.excluded = (home,)
    assert placed.refresh() == [home]
    assert not placed.includes(home, "shop", "db")


def test_a_lookup_for_a_project_prints_what_its_containers_resolve(shop: PlacedShop) -> None:
    db, _ = shop.whole()
    shop.disconnect()
    assert shop.vps.command(NameLookup("db", project="shop")) == db.addresses["shop_default"]
    assert shop.vps.command(NameLookup("db.shop_default")) == db.addresses["shop_default"]
    assert shop.vps.command(NameLookup("db", project="blog")) == ""
    assert shop.vps.command(NameLookup("db", only_ready=True, project="shop")) == "", "--wait keeps waiting"
    replica = shop.start(shop.vps, "db", state="unhealthy")
    assert shop.vps.command(NameLookup("db", project="shop")) == replica.addresses["shop_default"]
