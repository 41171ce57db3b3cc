"""Tests that the previews of `weave reset` and `weave rmpeer` name what depends on the host that leaves."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.compose.claim_facts import change_for
from core.compose.claims import DataClaim
from core.effects import Refusal
from core.events import ServiceSet
from core.services.status import EndpointStatus
from core.types import Address, Instant, PeerName
from core.views.departure_preview import LINES_MAX, DeparturePreview, removal_preview, reset_preview
from tests.unit.core.compose.compose_hosts import ConnectedHost
from tests.unit.core.playbook import HIGH, LOW
from tests.unit.core.views.projects.placed_shop import PlacedShop


def reset_of(host: ConnectedHost) -> DeparturePreview:
    return reset_preview(host.replica.snapshot(Instant(0, 0)))


def removal_of_home(shop: PlacedShop) -> DeparturePreview | Refusal:
    return removal_preview(shop.vps.replica.snapshot(Instant(0, 0)), ("home",))


def items(preview: DeparturePreview | Refusal) -> list[str]:
    assert isinstance(preview, DeparturePreview)
    return [line.strip() for line in preview.lines]


def busy_shop() -> PlacedShop:
    shop = PlacedShop()
    shop.declare()
    shop.start(shop.home, "db", has_volume=True)
    shop.start(shop.vps, "web")
    shop.run(shop.home, "blog-app-1")
    shop.home.command(ServiceSet("orders", "export", "5432", ("home",), ("10.32.0.9:5432",)))
    shop.wait()
    return shop


def test_both_commands_name_containers_projects_data_exports_and_connections() -> None:
    shop = busy_shop()
    reset = items(reset_of(shop.home))
    shop.disconnect()
    for lines in (reset, items(removal_of_home(shop))):
        assert [line.partition(" (")[0] for line in lines if "-1 on " in line] == [
            "shop-db-1 on home",
            "blog-app-1 on home",
        ]
        assert "blog runs on no other host, and loses all its services: app" in lines
        assert "shop loses db, which no other host runs" in lines
        assert "the data of shop/db stays on home" in lines
        assert any(line.startswith("the export orders (5432/tcp) is no longer served on home; to") for line in lines)
        assert "shop/web on vps can no longer reach shop/db on home" in lines
        assert "--force" not in "".join(lines)


def test_the_data_and_containers_of_other_hosts_are_not_listed() -> None:
    lines = items(reset_of(busy_shop().vps))
    assert "shop loses web, which no other host runs" in lines
    assert [line for line in lines if "blog" in line or "data of" in line or "orders" in line] == []


def test_data_is_named_although_its_container_is_gone() -> None:
    shop = PlacedShop()
    shop.disconnect()
    claim = DataClaim(
        "home", project="shop", service="db", peer=HIGH, generation=1, has_data=True, storage=("shop_data",)
    )
    shop.vps.replica.facts.preview(change_for(claim))
    assert "the data of shop/db stays on home: shop_data" in items(removal_of_home(shop))


def test_a_preview_reports_what_the_command_would_refuse() -> None:
    shop = busy_shop()
    refusal = removal_of_home(shop)
    assert isinstance(refusal, Refusal)
    assert refusal.why.startswith("home is connected")
    assert reset_of(shop.home).obstacle == ""
    shop.disconnect()
    assert reset_of(shop.home).obstacle.startswith("no peer is reachable")


def test_a_long_section_is_cut_and_counts_the_rest() -> None:
    shop = PlacedShop()
    for number in range(LINES_MAX + 2):
        shop.run(shop.home, f"shop-worker-{number}")
    assert "and 2 more" in items(reset_of(shop.home))


def test_a_service_that_also_runs_elsewhere_loses_only_replicas() -> None:
    shop = PlacedShop()
    shop.declare(words="home=web vps=web")
    for host in (shop.home, shop.vps):
        shop.start(host, "web")
    shop.wait()
    assert "shop loses replicas of web" in items(reset_of(shop.home))


@pytest.mark.parametrize(
    ("peers", "loss"), [((HIGH, HIGH), "all its endpoints"), ((HIGH, LOW), "1 of its 2 endpoints")]
)
def test_an_export_loses_the_endpoints_on_the_host_that_leaves(peers: tuple[PeerName, ...], loss: str) -> None:
    snapshot = busy_shop().home.replica.snapshot(Instant(0, 0))
    endpoints = tuple(EndpointStatus(Address(number), 5432, peer, "") for number, peer in enumerate(peers))
    services = tuple(replace(service, endpoints=endpoints) for service in snapshot.reported.services)
    preview = reset_preview(replace(snapshot, reported=replace(snapshot.reported, services=services)))
    assert f"the export orders (5432/tcp) loses {loss}" in items(preview)


def test_a_host_that_owns_only_slots_is_not_said_to_give_up_zero_addresses() -> None:
    shop = PlacedShop()
    shop.declare()
    for host in (shop.home, shop.vps):
        shop.start(host, "web")
    shop.wait()
    assert "home gives up 0 IPs" not in items(reset_of(shop.home))
