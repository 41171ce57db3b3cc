"""Tests that the previews of `weave reset` and `weave rmpeer` name what depends on the host that leaves."""

from dataclasses import replace

import pytest

from core.compose.claim_facts import change_for
from core.compose.claims import DataClaim
from core.containers.description import PAUSED
from core.effects import Refusal
from core.events import ServiceSet
from core.services.status import EndpointStatus
from core.types import Address, Instant, PeerName
from core.views import departure_preview
from core.views.departure_preview import LINES_MAX, DeparturePreview, removal_preview, reset_preview
from tests.unit.core.compose.compose_hosts import ComposeHosts, ConnectedHost
from tests.unit.core.playbook import HIGH, LOW
from tests.unit.core.views.policy_report.shop import Shop, protecting, service
from tests.unit.core.views.projects.placed_shop import PlacedShop


def reset_of(host: ConnectedHost) -> DeparturePreview:
    return reset_preview(host.replica.snapshot(Instant(0, 0)))


def removal_of_home(shop: ComposeHosts) -> DeparturePreview | Refusal:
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


@pytest.mark.parametrize("state", ["unreachable", "stopped", "paused", "restarting"])
def test_a_container_that_does_not_run_is_no_replica_of_the_only_database(state: str) -> None:
    shop = PlacedShop()
    other = shop.start(shop.home, "db")
    shop.start(shop.vps, "db")
    shop.start(shop.home, "web")
    {
        "unreachable": shop.disconnect,
        "stopped": lambda: shop.stop(other),
        "paused": lambda: other.change(state=PAUSED),
        "restarting": lambda: other.change(state="stopped", is_restarting=True, restart_count=5, exit_code=3),
    }[state]()
    shop.wait()
    (line,) = (line for line in items(reset_of(shop.vps)) if line.startswith("shop ") and "loses" in line)
    loss = "runs on no other host, and loses all its services: db"
    loss = loss if state == "unreachable" else "loses db, which no other host runs"
    assert line == f"shop {loss} (shop-db-1 on home is {state})"


def test_a_container_on_another_network_is_no_replica() -> None:
    shop = PlacedShop()
    shop.start(shop.home, "db", "staging")
    shop.start(shop.vps, "db", "production")
    shop.wait()
    assert "shop loses db, which other hosts run only on other networks" in items(reset_of(shop.vps))


def test_a_job_that_has_also_completed_elsewhere_is_not_lost() -> None:
    shop = PlacedShop()
    for host in (shop.home, shop.vps):
        shop.start(host, "web")
        shop.start(host, "migrate").stop(has_exited_cleanly=True)
    shop.wait()
    assert "shop loses replicas of migrate, web" in items(reset_of(shop.vps))


def cuts(host: ConnectedHost) -> list[str]:
    return [line for line in items(reset_of(host)) if "can no longer reach" in line]


def test_a_client_loses_only_the_services_on_its_own_networks() -> None:
    shop = PlacedShop()
    shop.start(shop.home, "db", "backend")
    shop.start(shop.home, "web", "backend", "proxy")
    shop.run(shop.vps, "staging-web-1", "proxy")
    shop.wait()
    assert cuts(shop.home) == ["staging/web on vps can no longer reach shop/web on home"]


def test_a_client_that_a_policy_blocks_loses_nothing() -> None:
    shop = Shop()
    shop.service(shop.vps, "worker")
    shop.apply(protecting("db", {"from": [service("web")], "ports": [{"port": 5432}]}))
    shop.wait()
    assert cuts(shop.home) == ["shop/web on vps can no longer reach shop/db on home"]
    shop.disconnect()
    assert items(removal_of_home(shop))[-1] == "shop/web on vps can no longer reach shop/db on home"


def test_a_client_loses_nothing_with_a_stopped_server_that_is_still_attached() -> None:
    shop = Shop()
    shop.db.change(state="stopped")
    shop.wait()
    assert cuts(shop.home) == []


def test_a_client_on_an_unreachable_host_loses_nothing() -> None:
    shop = busy_shop()
    shop.disconnect()
    assert cuts(shop.home) == []


def test_connections_beyond_the_budget_are_reported_as_not_examined(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(departure_preview, "STEPS_MAX", 1)
    assert items(reset_of(busy_shop().home))[-1].startswith("further connections between containers are not examined")


def test_an_export_whose_other_endpoints_are_unhealthy_is_left_without_any() -> None:
    snapshot = busy_shop().home.replica.snapshot(Instant(0, 0))
    endpoints = (EndpointStatus(Address(1), 5432, HIGH, ""), EndpointStatus(Address(2), 5432, LOW, "unreachable"))
    services = tuple(replace(export, endpoints=endpoints) for export in snapshot.reported.services)
    lines = items(reset_preview(replace(snapshot, reported=replace(snapshot.reported, services=services))))
    assert "the export orders (5432/tcp) loses 1 of its 2 endpoints, and none of the others is healthy" in lines


@pytest.mark.parametrize(
    ("peers", "loss"), [((HIGH, HIGH), "all its endpoints"), ((HIGH, LOW), "1 of its 2 endpoints")]
)
def test_an_export_loses_the_endpoints_on_the_host_that_leaves(peers: tuple[PeerName, ...], loss: str) -> None:
    snapshot = busy_shop().home.replica.snapshot(Instant(0, 0))
    endpoints = tuple(EndpointStatus(Address(number), 5432, peer, "") for number, peer in enumerate(peers))
    services = tuple(replace(export, endpoints=endpoints) for export in snapshot.reported.services)
    preview = reset_preview(replace(snapshot, reported=replace(snapshot.reported, services=services)))
    assert f"the export orders (5432/tcp) loses {loss}" in items(preview)


def test_a_host_that_owns_only_slots_is_not_said_to_give_up_zero_addresses() -> None:
    shop = PlacedShop()
    shop.declare()
    for host in (shop.home, shop.vps):
        shop.start(host, "web")
    shop.wait()
    assert "home gives up 0 IPs" not in items(reset_of(shop.home))
