"""Tests that `weave why shop` names the cause of an outage, or else the commands that can show it."""

import re
from collections.abc import Callable

import pytest

from core.events import ContainerGone, PolicySet
from tests.unit.core.compose.compose_hosts import ComposeContainer
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.projects.placed_shop import PlacedShop

DOWN = "the Compose project shop is down: "
BLOCKED = "the Compose project shop runs, but may not work: connections from web to db fail: "
NOTHING = "the Compose project shop has containers on home, vps; no problem was found"
FROM_WEB = [{"podSelector": {"matchLabels": {"app": "web"}}}]
MISTYPED = [{"podSelector": {"matchLabels": {"app": "wbe"}}}]


class Shop(PlacedShop):
    def __init__(self, *web_networks: str) -> None:
        super().__init__()
        self.declare()
        self.db = self.start(self.home, "db", has_own_network=True)
        self.web = self.start(
            self.vps, "web", *web_networks, depends_on=("db",), policy_labels=("app=web",), has_own_network=True
        )

    def restrict(self, direction: str, *rules: dict) -> None:
        spec = {"podSelector": {}, "policyTypes": [direction.title()], direction: rules}
        self.vps.command(PolicySet((policy("closed", spec, "shop"),), "anna"))


def leave_first_network(container: ComposeContainer) -> None:
    first, *others = container.description.endpoints
    container.host.happens(ContainerGone(first.holder))
    container.change(endpoints=tuple(others), is_member=any(endpoint.is_ours for endpoint in others))


def test_a_paused_database() -> None:
    shop = Shop()
    shop.db.change(state="paused")
    assert shop.why("shop")[:2] == [f"{DOWN}shop-db-1 on home is paused", "on home, run 'docker unpause shop-db-1'"]


@pytest.mark.parametrize(
    ("fields", "cause", "advice"),
    [
        ({"exit_code": 1, "is_restarting": True, "restart_count": 5}, "exits with status 1", "'docker logs shop-db-1'"),
        ({"exit_code": 128, "start_error": "port-in-use"}, "already in use", "-f {{.State.Error}} shop-db-1'"),
        ({"exit_code": 255}, "as after a power cut", "'restart: unless-stopped'"),
    ],
)
def test_a_database_that_has_exited(fields: dict, cause: str, advice: str) -> None:
    shop = Shop()
    shop.db.stop(**fields)
    headline, *steps = shop.why("shop")
    assert headline.startswith(f"{DOWN}shop-db-1 on home")
    assert cause in headline
    assert advice in steps[0]
    assert not any("connections from" in step for step in steps)


def test_a_stopped_agent_is_a_problem_at_once_and_an_outage_when_its_route_goes() -> None:
    shop = Shop()
    shop.disconnect(1)
    assert shop.why("shop")[0].startswith("the Compose project shop has a problem: home is unreachable")
    shop.wait(60)
    headline, *steps = shop.why("shop")
    assert headline == f"{DOWN}home, the host of db, is unreachable"
    assert any("'weave doctor'" in step for step in steps)


@pytest.mark.parametrize(
    ("remaining", "cause"),
    [
        (("shop_front",), "they share no network: shop-web-1 is on shop_front, and shop-db-1 is on shop_default"),
        (("bridge:proxy",), "shop-web-1 is not on a network that spans hosts: proxy is a local bridge on vps"),
        ((), "shop-web-1 is not on a network that spans hosts"),
    ],
)
def test_a_client_that_was_disconnected_from_a_network(remaining: tuple[str, ...], cause: str) -> None:
    shop = Shop("shop_default", *remaining)
    leave_first_network(shop.web)
    assert shop.why("shop")[0] == BLOCKED + cause
    assert shop.verdict() == ([], []), "the dependency may only order the start"


def test_a_disconnected_database_is_a_cause_and_one_on_the_hosts_network_is_not_checked() -> None:
    shop = Shop()
    leave_first_network(shop.db)
    assert shop.why("shop")[0] == f"{BLOCKED}shop-db-1 is not on a network that spans hosts"
    shop.db.change(has_own_network=False)
    headline, *steps = shop.why("shop")
    assert headline == NOTHING
    assert "or from web to db" in steps[3]


@pytest.mark.parametrize(
    ("direction", "rule", "exposed", "denied"),
    [
        ("ingress", {"from": MISTYPED}, (), "all ports of shop-db-1"),
        ("egress", {"to": MISTYPED}, ("5432/tcp",), "all ports of shop-db-1"),
        ("ingress", {"ports": [{"port": 5423}]}, ("5432/tcp",), "the exposed ports of shop-db-1 (5432/tcp)"),
        ("ingress", {"from": FROM_WEB, "ports": [{"port": 5432}]}, ("22/tcp", "5432/tcp"), ""),
        ("ingress", {"from": FROM_WEB, "ports": [{"port": 5432}]}, (), ""),
        ("egress", {"ports": [{"port": 8125, "protocol": "UDP"}]}, (), ""),
        ("ingress", {"ports": [{"port": 5432}]}, tuple(f"{port}/tcp" for port in range(1, 9)), ""),
    ],
)
def test_a_policy_is_a_cause_only_if_it_leaves_no_usable_port(
    direction: str, rule: dict, exposed: tuple[str, ...], denied: str
) -> None:
    shop = Shop()
    shop.db.change(exposed=exposed)
    shop.restrict(direction, rule)
    assert shop.why("shop")[0] == (f"{BLOCKED}network policies deny {denied}" if denied else NOTHING)


def test_a_denied_connection_is_shown_beside_the_crash_loop_that_it_causes() -> None:
    shop = Shop()
    shop.restrict("ingress")
    shop.web.change(restart_count=5)
    assert shop.why("shop")[2] == "connections from web to db fail: network policies deny all ports of shop-db-1"


def test_a_completed_job_and_a_service_on_a_shared_bridge_are_no_cause() -> None:
    shop = Shop("shop_default", "bridge:shop_private")
    shop.declare(words="home=db,migrate vps=web,cache")
    shop.start(shop.home, "migrate", "shop_jobs").stop(has_exited_cleanly=True)
    shop.start(shop.vps, "cache", "bridge:shop_private", has_own_network=True)
    shop.web.change(depends_on=("cache", "db", "migrate"))
    assert shop.why("shop")[:2] == [
        NOTHING,
        "checked: the state of its containers, and the networks and policies from web to cache, web to db",
    ]


def test_without_a_finding_it_names_what_it_has_not_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("core.views.why.dependencies.PAIRS_MAX", 0)
    headline, checked, firewalls, application, connections, *_ = Shop().why("shop")
    assert (headline, checked) == (NOTHING, "checked: the state of its containers")
    assert firewalls.startswith("not checked: firewalls; run 'weave doctor' on home, vps")
    assert application.endswith("passwords; see 'docker compose logs' on home, vps")
    assert connections.endswith("from web to db; run 'weave why SOURCE TARGET:PORT'")


def test_too_many_dependencies_do_not_cost_a_local_container_its_state() -> None:
    shop = Shop("bridge:shop_private")
    shop.web.change(depends_on=tuple(f"service{number}" for number in range(100)), state="paused")
    assert shop.why("shop")[0] == f"{DOWN}shop-web-1 on vps is paused"


@pytest.mark.parametrize(
    ("outage", "advice"),
    [
        (lambda shop: shop.stop(shop.db), "run 'weave compose-up home=db vps=web'"),
        (lambda shop: shop.remove(shop.db), "run 'weave compose-up home=db vps=web'"),
        (lambda shop: shop.db.stop(exit_code=137), "'docker logs shop-db-1'"),
        (lambda shop: shop.db.stop(exit_code=1, is_restarting=True, restart_count=5), "'docker logs shop-db-1'"),
        (lambda shop: shop.db.change(state="unhealthy"), "'docker inspect'"),
        (lambda shop: (shop.disconnect(1), shop.wait(60)), "'weave doctor'"),
    ],
)
def test_one_cause_is_stated_once_and_followed_by_its_advice(outage: Callable[[Shop], object], advice: str) -> None:
    shop = Shop()
    outage(shop)
    headline, remedy, *others = shop.why("shop")
    assert headline.startswith(DOWN)
    assert advice in remedy
    assert all(re.fullmatch(r"shop-\S+ on \w+ is \w+( \(\w+\))?", step) for step in others), "only containers follow"


def test_a_stopped_container_is_no_reason_to_delete_the_placement() -> None:
    shop = Shop()
    shop.stop(shop.db)
    assert "delete" not in "".join(shop.why("shop"))


def test_a_placement_that_differs_is_not_the_cause_of_a_service_that_is_starting() -> None:
    shop = Shop()
    shop.declare(shop.vps, digest="5678")
    shop.db.change(state="starting")
    headline, other, *_ = shop.why("shop")
    assert headline == f"{DOWN}db: no replica is ready: starting"
    assert "different versions" in other


@pytest.mark.parametrize("is_stopped", [False, True])
def test_advice_follows_the_containers_and_not_the_latest_command(is_stopped: bool) -> None:
    shop = Shop()
    shop.declare(shop.home, applied_ms=1_000)
    shop.declare(shop.vps, words="home= vps=db,web", applied_ms=2_000)
    if is_stopped:
        shop.stop(shop.db)
    commands = re.findall("'weave compose-up (.*?)'", "".join(shop.why("shop")))
    assert set(commands) == {"home=db vps=web"}
