"""Tests the reports about interfaces that bypass network policies, and about volumes on several hosts."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from core.containers.description import Endpoint
from core.events import PolicyExplain, PolicySet
from core.facts.index import FactIndex
from core.facts.keys import container_key, inventory_key, peer_key
from core.facts.types import InventoryRecord, PeerRecord, put
from core.views.container_findings import policy_bypasses, split_volumes
from crdt.fact import Fact, Origin
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import HIGH, LOW, ME

DENY_ALL = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "deny-all"},
    "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
}


@pytest.fixture(scope="module")
def host() -> DockerHost:
    """`web` is also on docker0, `inner` on an internal network, and `closed` only on the overlay."""
    host = DockerHost()
    host.describe("web", endpoints=(Endpoint("bridge", "e1", "172.17.0.2/16", has_gateway=True),))
    host.describe("inner", endpoints=(Endpoint("private", "e2", "172.20.0.2/16"),))
    host.describe("closed")
    for name in ("web", "inner", "closed"):
        host.attach(name)
    host.attach("far", addresses=("10.9.0.1/24",))
    host.command(PolicySet((json.dumps(DENY_ALL),), "anna"))
    return host


@pytest.mark.parametrize(
    ("source", "target", "verdict", "detail"),
    [
        ("web", "192.0.2.1", "allowed", "through Docker's bridge docker0"),
        ("web", "172.17.0.3", "allowed", "through Docker's bridge docker0"),
        ("web", "far", "not on the overlay", "another subnet"),
        ("web", "closed", "denied", "deny-all"),
        ("inner", "172.20.0.3", "allowed", "through Docker's own network private"),
        ("inner", "192.0.2.1", "denied", "deny-all"),
        ("closed", "192.0.2.1", "denied", "deny-all"),
        ("192.0.2.1", "web", "denied", "also has an interface on Docker's bridge docker0"),
    ],
)
def test_why_answers_for_the_route_that_the_packet_takes(
    host: DockerHost, source: str, target: str, verdict: str, detail: str
) -> None:
    text = host.command(PolicyExplain(source, target, "80"))
    assert text.startswith(f"{verdict}: ")
    assert detail in text


def test_finding_names_the_selected_containers_with_another_interface(host: DockerHost) -> None:
    (finding,) = policy_bypasses(host.replica.facts, host.replica.policy.tables)
    assert finding.result.endswith(
        "name-inner on me (Docker's own network private), name-web on me (Docker's bridge docker0)"
    )


def test_container_that_no_policy_selects_is_not_reported() -> None:
    host = DockerHost()
    host.describe("web", endpoints=(Endpoint("bridge", "e1", "172.17.0.2/16", has_gateway=True),))
    host.attach("web")
    host.command(PolicySet((json.dumps({**DENY_ALL, "metadata": {"name": "deny-all", "namespace": "shop"}}),), "anna"))
    assert not list(policy_bypasses(host.replica.facts, host.replica.policy.tables))


@pytest.mark.parametrize(
    ("second", "is_reported"),
    [({}, True), ({"state": "stopped"}, False), ({"project": "blog"}, False), ({"has_volume": False}, False)],
)
def test_service_with_a_named_volume_on_two_hosts_is_reported(second: dict[str, object], is_reported: bool) -> None:
    facts = FactIndex(Origin(ME, 1))
    for peer, record in ((LOW, CONTAINER), (HIGH, replace(CONTAINER, **second))):
        changes = (
            put(peer_key(), PeerRecord(f"host{peer[-1]}", "1", 6783, 0)),
            put(inventory_key(), InventoryRecord("1")),
            put(container_key("c7"), record),
        )
        facts.absorb(
            Origin(peer, 1), [Fact(seq, item.key, item.kind, item.body) for seq, item in enumerate(changes, 1)]
        )
    results = [finding.result for finding in split_volumes(facts, (LOW, HIGH))]
    assert ["(host1, host9)" in result for result in results] == [True] * is_reported
    assert not list(split_volumes(facts, (LOW,)))
