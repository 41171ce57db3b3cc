"""Tests `weave why` for containers on Docker's own bridges, with a network mode, or on internal networks."""

from dataclasses import replace
from typing import Any

import pytest

from core.attach.exposure import HOST_NETNS
from core.containers.description import READY, Description
from core.events import AttachRequested, ContainerInspected, PolicyExplain, PolicySet
from core.facts.keys import underlay_key
from core.facts.types import UnderlayRecord
from core.kernel.plan import EXPOSED
from core.views.paths.interface_checks import SUBNET_PARTS_MAX
from tests.unit.core.compose.compose_hosts import ComposeContainer
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.projects.placed_shop import PlacedShop

HOST, LAN = "192.168.1.2", "192.168.1.9"
BRIDGE, BRIDGE_SUBNET = "bridge:local", "172.18.2.0/24"
DB_ON_BRIDGE, DB_ON_OVERLAY = "172.18.2.2", "10.32.0.2"


class Shop(PlacedShop):
    """A project on one host, which `weave compose-up` has not converted."""

    def __init__(self) -> None:
        super().__init__()
        self.service("db", BRIDGE, "weave", published=("0.0.0.0 8080 80/tcp",))
        web = self.service("web", BRIDGE, "weave", depends_on=("db", "worker"))
        self.worker = self.service("worker", BRIDGE, depends_on=("db",))
        self.service("queue", BRIDGE, "shop_back")
        self.service("internal", "weave")
        self.with_mode("legacy", has_own_network=True)
        self.with_mode("monitor")
        self.with_mode("sidecar", network_owner=web.description.id)
        underlay = UnderlayRecord((f"{HOST}/24",), 0, 1376)
        self.vps.replica.policy._context.publisher.publish(underlay_key(), underlay)

    def service(self, name: str, *networks: str, **fields: Any) -> ComposeContainer:
        container = self.run(self.vps, f"shop-{name}-1", *networks, exit_code=0, has_own_network=True, **fields)
        endpoints = container.description.endpoints
        routed = (it if it.is_ours else replace(it, is_bridge=True, has_gateway=True) for it in endpoints)
        container.change(endpoints=tuple(routed))
        return container

    def with_mode(self, name: str, **fields: Any) -> None:
        description = Description(name, f"shop-{name}-1", READY, project="shop", service=name, bridges=(), exit_code=0)
        self.vps.happens(ContainerInspected(replace(description, **fields)))

    def expose(self, *, is_closed: bool) -> None:
        interface = (*EXPOSED, HOST_NETNS, ("10.32.0.99/24",), False)
        self.vps.send_request(lambda request: AttachRequested(request, *interface, is_closed=is_closed))

    def restrict(self, **spec: Any) -> None:
        spec = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"], **spec}
        self.vps.command(PolicySet((policy("closed", spec, "shop"),), "anna"))

    def allow_only(self, *peers: dict[str, Any]) -> None:
        self.restrict(ingress=[{"from": peers}], egress=[{"to": peers}])

    def explain(self, source: str, target: str, port: int = 80) -> str:
        return self.vps.command(PolicyExplain(source, target, str(port)))

    def outcome(self, source: str, target: str, port: int = 80) -> str:
        return self.explain(source, target, port).partition(":")[0]


def block(cidr: str, *excepts: str) -> dict[str, Any]:
    return {"ipBlock": {"cidr": cidr, "except": excepts}}


@pytest.mark.parametrize(
    ("source", "target", "port", "without_policy", "when_closed"),
    [
        ("worker", "db", 80, "allowed", "denied"),
        ("worker", DB_ON_BRIDGE, 80, "not restricted", "denied"),
        ("worker", DB_ON_OVERLAY, 80, "unreachable", "unreachable"),
        ("worker", HOST, 8080, "not restricted", "denied"),
        ("worker", LAN, 80, "not restricted", "not restricted"),
        ("worker", "internal", 80, "unreachable", "unreachable"),
        ("web", "worker", 80, "allowed", "denied"),
        ("db", DB_ON_BRIDGE, 80, "allowed", "allowed"),
        ("sidecar", "worker", 80, "allowed", "denied"),
        ("worker", "sidecar", 80, "unreachable", "unreachable"),
        ("legacy", LAN, 80, "not restricted", "not restricted"),
        ("monitor", LAN, 80, "not restricted", "not restricted"),
        ("monitor", "db", 80, "unknown", "unknown"),
        ("monitor", HOST, 8080, "unknown", "unknown"),
        ("monitor", "internal", 80, "unreachable", "unreachable"),
        ("internal", LAN, 80, "no route", "denied"),
        (LAN, "worker", 80, "not restricted", "not restricted"),
        (HOST, DB_ON_BRIDGE, 80, "allowed", "denied"),
    ],
)
def test_outcome_of_each_placement(source: str, target: str, port: int, without_policy: str, when_closed: str) -> None:
    shop = Shop()
    assert shop.outcome(source, target, port) == without_policy
    shop.restrict()
    assert shop.outcome(source, target, port) == when_closed


@pytest.mark.parametrize(
    ("peers", "outcome"),
    [
        ([block(BRIDGE_SUBNET)], "allowed"),
        ([block("172.18.2.0/25"), block("172.18.2.128/25")], "allowed"),
        ([block("172.18.3.0/24")], "denied"),
        ([{"podSelector": {}}], "denied"),
        ([block(f"{DB_ON_BRIDGE}/32")], "unknown"),
        ([block(BRIDGE_SUBNET, "172.18.2.4/32")], "unknown"),
        ([block(BRIDGE_SUBNET), *(block(f"172.18.2.{last}/32") for last in range(SUBNET_PARTS_MAX))], "unknown"),
    ],
)
def test_neighbour_may_have_any_address_of_its_bridge(peers: list[dict[str, Any]], outcome: str) -> None:
    shop = Shop()
    shop.allow_only(*peers)
    assert shop.outcome("worker", "db") == outcome
    assert shop.outcome("web", "worker") == outcome


def test_project_has_the_cuts_on_its_bridge_but_prefers_a_shared_network() -> None:
    shop = Shop()
    shop.allow_only({"podSelector": {}})
    text = "\n".join(shop.why("shop"))
    assert "worker to db fail: network policies deny all ports of shop-db-1" in text
    assert "web to worker fail" in text
    assert "web to db fail" not in text


def test_dependency_on_an_unknown_address_is_not_checked() -> None:
    shop = Shop()
    shop.allow_only({"podSelector": {}}, block("172.18.2.4/32"))
    assert "without 'depends_on' or from web to worker, worker to db" in "\n".join(shop.why("shop"))


def test_exposed_host_routes_from_none_of_dockers_bridges() -> None:
    shop = Shop()
    shop.expose(is_closed=False)
    shop.allow_only(block("10.32.0.0/24"))
    assert {shop.outcome(source, DB_ON_OVERLAY) for source in ("queue", "worker", "legacy")} == {"unreachable"}


def test_host_that_is_no_gateway_serves_only_its_own_network_namespace() -> None:
    shop = Shop()
    shop.expose(is_closed=True)
    assert shop.outcome("queue", DB_ON_OVERLAY) == "unreachable"
    assert shop.outcome("monitor", "internal") == "unknown"


def test_stopped_container_outside_our_networks_reaches_nothing() -> None:
    shop = Shop()
    shop.worker.stop()
    assert "shop-worker-1 is stopped" in shop.explain("worker", LAN)


def test_policy_for_a_sidecar_must_select_its_owner() -> None:
    shop = Shop()
    shop.restrict(podSelector={"matchLabels": {"com.docker.compose.service": "sidecar"}})
    text = shop.explain("sidecar", LAN)
    assert text.startswith("allowed: shop-sidecar-1 to")
    assert "no egress policy selects shop-web-1" in text
    assert "no policy can select shop-sidecar-1, a sidecar; select shop-web-1" in text


def test_conversion_is_advised_only_where_it_helps() -> None:
    shop = Shop()
    assert "on vps, run 'weave compose-up'" in shop.explain("worker", "internal")
    assert "remove any 'network_mode' from its service, and then" in shop.explain("legacy", "internal")
    assert "compose-up" not in shop.explain("monitor", "internal")
