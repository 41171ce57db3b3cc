"""Tests the reports about a service whose replicas have their own volumes, or differ."""

from dataclasses import replace

import pytest

from core.containers.images import UNNAMED
from core.facts.index import FactIndex
from core.facts.keys import container_key, inventory_key, labels_key, peer_key
from core.facts.types import ContainerRecord, InventoryRecord, LabelsRecord, PeerRecord, put
from core.views.container_findings import unhealthy_containers
from core.views.containers import CONNECTED, NOT_CONNECTED
from core.views.projects import inferred
from core.views.projects.replicas import service_replicas
from crdt.fact import Fact, Origin
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import HIGH, LOW, ME

RULE = {"traefik.rule": "secret-one", "com.docker.compose.container-number": "1"}


def two_hosts(*containers: tuple[ContainerRecord, dict[str, str]]) -> FactIndex:
    facts = FactIndex(Origin(ME, 1))
    for peer, (record, labels) in zip((LOW, HIGH), containers, strict=True):
        changes = (
            put(peer_key(), PeerRecord(f"host{peer[-1]}", "1", 6783, 0)),
            put(inventory_key(), InventoryRecord("1")),
            put(container_key("c7"), record),
            put(labels_key("c7"), LabelsRecord(tuple(labels), tuple(labels.values()), ())),
        )
        facts.absorb(
            Origin(peer, 1), [Fact(seq, item.key, item.kind, item.body) for seq, item in enumerate(changes, 1)]
        )
    return facts


def shop_replicas(facts: FactIndex, reached: tuple) -> list:
    states = {peer: CONNECTED if peer in reached else NOT_CONNECTED for peer in (LOW, HIGH)}
    return [replica for replica in service_replicas(facts, states, ()) if replica.project == "shop"]


def split_volumes(facts: FactIndex, reached: tuple) -> list:
    return list(inferred.split_volume(facts, [it for it in shop_replicas(facts, reached) if it.has_volume]))


def differing_replicas(facts: FactIndex, reached: tuple) -> list:
    return list(inferred.differing_service(facts, shop_replicas(facts, reached)))


@pytest.mark.parametrize(
    ("second", "is_reported"),
    [({}, True), ({"state": "stopped"}, False), ({"project": "blog"}, False), ({"has_volume": False}, False)],
)
def test_service_with_local_data_on_two_hosts_is_reported(second: dict[str, object], is_reported: bool) -> None:
    facts = two_hosts((CONTAINER, {}), (replace(CONTAINER, **second), {}))
    results = [finding.result for finding in split_volumes(facts, (LOW, HIGH))]
    assert ["(host1, host9)" in result for result in results] == [True] * is_reported
    assert not list(split_volumes(facts, (LOW,)))


@pytest.mark.parametrize(
    ("second", "labels", "difference"),
    [
        ({}, {**RULE, "com.docker.compose.container-number": "2"}, ""),
        ({"image": "b"}, RULE, "in its image,"),
        ({"image": UNNAMED}, RULE, ""),
        ({}, {"traefik.rule": "secret-two"}, "in the labels 'traefik.rule',"),
        ({"image": "b"}, {**RULE, "traefik.\n": ""}, "in its image and the labels 'traefik.\\n',"),
        ({"sharing": "unlabelled"}, {}, "in the labels 'traefik.rule',"),
        ({"sharing": ""}, {}, ""),
        ({"image": ""}, {"traefik.rule": "secret-two"}, ""),
        ({"image": "b", "project": "blog"}, RULE, ""),
    ],
)
def test_replicas_that_differ_are_reported_without_values(second: dict, labels: dict, difference: str) -> None:
    first = replace(CONTAINER, image="a", sharing="shared")
    facts = two_hosts((first, RULE), (replace(first, **second), labels))
    results = [finding.result for finding in differing_replicas(facts, (LOW, HIGH))]
    assert [difference in result and "secret" not in result for result in results] == [True] * bool(difference)
    assert not list(differing_replicas(facts, (LOW,)))


@pytest.mark.parametrize("is_labelled", [True, False])
def test_replicas_with_data_are_intended_only_if_all_have_the_label(is_labelled: bool) -> None:
    first = replace(CONTAINER, service="a;b", is_replicated=True)
    facts = two_hosts((first, {}), (replace(first, is_replicated=is_labelled), {}))
    advice = [finding.advice for finding in split_volumes(facts, (LOW, HIGH))]
    assert ["weave compose-up HOST='a;b'" in text for text in advice] == [True] * (not is_labelled)


@pytest.mark.parametrize("record", [CONTAINER, replace(CONTAINER, state="ready", is_crash_looping=True)])
def test_failing_containers_of_an_unreachable_host_are_not_reported(record: ContainerRecord) -> None:
    assert [finding.peer for finding in unhealthy_containers(two_hosts((record, {}), (record, {})), (LOW,))] == [LOW]
