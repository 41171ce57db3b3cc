"""Tests what the report of `weave policy apply` calls cut and opened."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from core.containers.published_ports import PUBLISHED_MAX
from core.events import UnderlayChanged
from core.types import Instant
from core.views.policy_report import comparison
from core.views.policy_report.report import policy_report
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.services.service_host import Host, export
from tests.unit.core.views.policy_report.shop import Shop, block, changes, protecting, section, service

PORT = "the published port 5432/tcp of shop-db-1 on home"
DEPENDENCY = "shop-web-1 to shop-db-1, on which it depends"
SOME, ALL = f"{PORT}, for some clients", f"{PORT}, for all clients"
LAN, ANYWHERE = block("192.168.1.0/24"), block("0.0.0.0/0")


def admitting(*peers: object) -> str:
    return protecting("db", {"from": [service("web"), *peers]})


@pytest.mark.parametrize(
    ("before", "after", "cut", "opened"),
    [
        ([ANYWHERE], [], [PORT], []),
        ([ANYWHERE], [LAN], [SOME], []),
        ([ANYWHERE], [block("0.0.0.0/0", "203.0.113.7/32")], [SOME], []),
        ([ANYWHERE], [block("10.48.0.0/16")], [PORT], []),
        ([], [LAN], [], [SOME]),
        ([LAN], [ANYWHERE], [], [ALL]),
        ([LAN], [block("192.168.1.0/25")], [SOME], []),
        ([LAN], [block("192.168.2.0/24")], [SOME], [SOME]),
        ([LAN], [LAN], [], []),
    ],
)
def test_a_published_port_changes_for_all_clients_or_some(before: list, after: list, cut: list, opened: list) -> None:
    shop = Shop()
    shop.apply(admitting(*before))
    assert changes(shop.report(admitting(*after))) == (cut, opened)


def test_all_clients_of_a_port_on_localhost_count_as_localhost() -> None:
    shop = Shop()
    shop.db.change(published=("127.0.0.1 5432 80/tcp",))
    assert changes(shop.report(admitting(block("127.0.0.1/32")))) == ([], [])
    assert changes(shop.report(admitting(LAN))) == ([f"{PORT} (container port 80)"], [])


def test_policies_add_up() -> None:
    shop, closed, allowing = Shop(), protecting("db"), protecting("db", {}, name="open")
    assert changes(shop.report(closed, allowing)) == ([], [])
    shop.apply(closed)
    assert changes(shop.report(allowing)) == ([], [ALL, DEPENDENCY])


def test_a_replacement_opens_what_it_no_longer_selects_or_covers() -> None:
    shop, incoming = Shop(), "incoming traffic of shop-db-1 on home"
    shop.apply(protecting("db"))
    _, opened = changes(shop.report(protecting("web", name="db")))
    assert opened == [f"{incoming}, which its policies no longer restrict", ALL, DEPENDENCY]
    _, opened = changes(shop.report(policy("db", service("db"), "shop")))
    assert opened == [f"{incoming} on Docker's bridges, which are no longer covered", ALL]


def test_namespace_labels_alone_can_open_a_path() -> None:
    shop = Shop()
    shop.apply(protecting("db", {"from": [{"namespaceSelector": {"matchLabels": {"team": "a"}}}]}))
    labels = json.dumps({"kind": "Namespace", "metadata": {"name": "shop", "labels": {"team": "a"}}})
    assert changes(shop.report(labels)) == ([], [DEPENDENCY])


@pytest.mark.parametrize(
    ("exposed", "cut", "opened"),
    [
        (("80/tcp",), [], [DEPENDENCY]),
        (("80/tcp", "443/tcp"), [f"{DEPENDENCY}, on 443/tcp"], [f"{DEPENDENCY}, on 80/tcp"]),
        (("443/tcp", "nonsense"), [f"{DEPENDENCY}, on 443/tcp"], []),
        ((), [], [f"{DEPENDENCY}, on some ports"]),
    ],
)
def test_a_dependency_needs_the_exposed_ports_or_else_any(exposed: tuple, cut: list, opened: list) -> None:
    shop, port_80 = Shop(), protecting("db", {"ports": [{"port": 80}]})
    shop.db.change(exposed=exposed, published=())
    assert changes(shop.report(port_80)) == (cut, [])
    shop.apply(protecting("db"))
    assert changes(shop.report(port_80)) == ([], opened)


def test_a_dependency_is_cut_with_its_last_port_even_if_that_is_not_exposed() -> None:
    shop = Shop()
    shop.apply(protecting("db", {"ports": [{"port": 5433}]}))
    assert changes(shop.report(protecting("db"))) == ([f"{DEPENDENCY}, for some unexposed ports"], [])


def test_the_ports_above_a_range_are_compared() -> None:
    shop = Shop()
    shop.db.change(exposed=(), published=())
    shop.apply(protecting("db"))
    low_ports = [{"protocol": protocol, "port": 1, "endPort": 1023} for protocol in ("TCP", "UDP", "SCTP")]
    assert changes(shop.report(protecting("db", {"ports": low_ports}))) == ([], [f"{DEPENDENCY}, on some ports"])


def test_an_egress_policy_cuts_the_dependencies_of_a_container_and_its_sidecar() -> None:
    shop = Shop()
    shop.with_network_mode(shop.vps, "side", network_owner=shop.web.description.id, depends_on=("web", "db"))
    cut, _ = changes(shop.report(protecting("web", policyTypes=["Egress"])))
    assert cut == ["shop-side-1 to shop-db-1, on which it depends", DEPENDENCY]


def test_only_the_networks_that_two_services_share_count() -> None:
    shop = Shop()
    shop.service(shop.home, "cache", "shop_front", "shop_back")
    shop.web.change(depends_on=("cache",))
    api = shop.service(shop.vps, "api", "shop_default", "shop_back", depends_on=("cache",))
    assert changes(shop.report(protecting("cache"))) == (["shop-api-1 to shop-cache-1, on which it depends"], [])
    assert changes(shop.report(protecting("cache", {"from": [block(f"{api.addresses['shop_back']}/32")]}))) == ([], [])


def test_selectors_do_not_admit_the_neighbours_on_a_bridge() -> None:
    shop = Shop()
    shop.service(shop.home, "app", "shop_default", "bridge:fixed", depends_on=("old",))
    old = shop.service(shop.home, "old", "bridge:fixed", depends_on=("app",))
    shop.service(shop.vps, "far", "bridge:fixed", depends_on=("app",))
    inbound = "shop-old-1 to shop-app-1, on which it depends"

    def cut(peer: object) -> list[str]:
        return changes(shop.report(protecting("app", {"from": [peer]})))[0]

    assert cut({"podSelector": {}}) == [inbound]
    assert cut(block("172.18.0.0/16")) == []
    assert cut(block(f"{old.addresses['bridge:fixed']}/32")) == [f"{inbound}, for some of their addresses"]
    assert changes(shop.report(policy("app", service("app"), "shop"))) == ([], [])
    outbound = "shop-app-1 to shop-old-1, on which it depends"
    assert changes(shop.report(protecting("app", policyTypes=["Egress"]))) == ([outbound], [])


@pytest.mark.parametrize(
    ("keeps_client_address", "cidr", "cut"),
    [
        (False, "192.0.2.1/32", []),
        (False, "203.0.113.0/24", ["the export site to web on me"]),
        (True, "192.0.2.1/32", ["the export site to web on me"]),
        (True, "203.0.113.0/24", ["the export site to web on me, for some clients"]),
        (True, "0.0.0.0/0", []),
    ],
)
def test_an_export_needs_a_rule_for_its_host_or_its_clients(keeps_client_address: bool, cidr: str, cut: list) -> None:
    host = Host()
    host.process(host.book.happens(UnderlayChanged(("192.0.2.1/24",), 1376, (1376,))))
    host.healthy["10.32.0.7:80"] = (host.attach("web", "10.32.0.7/24"),)
    host.run_command(replace(export("site", "80", "web"), keeps_client_address=keeps_client_address))
    host.check_paths()
    snapshot = host.book.replica.snapshot(Instant(host.book.now_ms, 0))
    assert changes(policy_report(snapshot, (policy("p", {"ingress": [{"from": [block(cidr)]}]}),))) == (cut, [])


def test_paths_beyond_a_limit_are_reported_as_not_examined(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    shop.db.change(published=tuple(f"0.0.0.0 {port + 1} 80/tcp" for port in range(PUBLISHED_MAX)))
    assert "beyond its first 32 bindings" in section(shop.report(protecting("db")), "Not examined:")[0]
    monkeypatch.setattr(comparison, "STEPS_MAX", 1_000)
    report = shop.report(protecting("db"))
    assert section(report, "Not examined:")[0].startswith("further published ports")
    assert DEPENDENCY in changes(report)[0]
