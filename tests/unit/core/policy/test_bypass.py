"""Tests the reports about container interfaces that bypass network policies."""

import json

import pytest

from core.containers.description import Endpoint
from core.events import PolicyExplain, PolicySet
from core.views.container_findings import policy_bypasses
from tests.unit.core.containers.docker_host import DockerHost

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
