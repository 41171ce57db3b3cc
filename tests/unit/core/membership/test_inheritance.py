"""Tests which facts a host must copy from a departed peer before it purges that peer."""

from dataclasses import replace

import pytest

from core.facts.keys import access_key, ring_key, service_key
from core.facts.removed_peers import retire
from core.facts.types import AccessRecord, RingClaim, ServiceRecord, put
from core.membership.inheritance import inherited_facts, superseded_claims
from core.membership.lock.saved_state import REVOKED
from core.types import Address, PeerName
from crdt.fact import Change
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.ipam.clusters import fill
from tests.unit.core.ipam.removal.rmpeer import remove, three_hosts
from tests.unit.core.playbook import HIGH, LOW, ME

WEB = ServiceRecord("web", 3, "export", "tcp", 80, (), (), (), "tcp", 0)
DEPARTED = PeerName("02:00:00:00:00:0f")


def test_facts_that_describe_only_the_peer_are_not_copied() -> None:
    context = context_of()
    introduce(context, DEPARTED)
    publish(context, DEPARTED, link_to(ME))
    assert inherited_facts(context, DEPARTED) == []


def test_peer_with_a_fact_of_an_unknown_kind_cannot_be_purged() -> None:
    context = context_of()
    publish(context, DEPARTED, Change("key", "future.1", b""))
    assert inherited_facts(context, DEPARTED) is None


@pytest.mark.parametrize(
    ("rival", "revision", "copies"),
    [
        pytest.param(HIGH, 2, [3], id="older rival"),
        pytest.param(LOW, 3, [3], id="tie that this host wins"),
        pytest.param(HIGH, 3, [4], id="tie that this host would lose"),
        pytest.param(LOW, 4, [], id="newer rival"),
    ],
)
def test_copy_of_a_service_wins_exactly_where_the_original_did(
    rival: PeerName, revision: int, copies: list[int]
) -> None:
    context, key = context_of(), service_key("web")
    publish(context, DEPARTED, put(key, WEB))
    publish(context, rival, put(key, replace(WEB, revision=revision)))
    assert inherited_facts(context, DEPARTED) == [put(key, replace(WEB, revision=number)) for number in copies]


def test_removal_of_a_third_host_is_copied_unless_that_host_has_returned() -> None:
    context = context_of()
    introduce(context, LOW)
    removal = retire(context, LOW, ())
    publish(context, DEPARTED, removal)
    assert inherited_facts(context, DEPARTED) == [removal]
    publish(context, LOW, link_to(ME))
    assert inherited_facts(context, DEPARTED) == []


def test_service_that_no_other_host_has_written_is_copied() -> None:
    context, service = context_of(), put(service_key("web"), WEB)
    introduce(context, LOW)
    publish(context, DEPARTED, service)
    assert inherited_facts(context, DEPARTED) == [service]


def test_revocation_outlives_the_host_that_wrote_it() -> None:
    context, revocation = context_of(), put(access_key(REVOKED, "key"), AccessRecord())
    publish(context, DEPARTED, revocation)
    assert inherited_facts(context, DEPARTED) == [revocation]


def test_host_without_a_ring_purges_only_peers_without_claims() -> None:
    context = context_of()
    introduce(context, DEPARTED)
    assert superseded_claims(context, None, DEPARTED) == []
    publish(context, DEPARTED, put(ring_key("ring", Address(1)), RingClaim(1, 2, 0, 1, DEPARTED, 0, "", 0)))
    assert superseded_claims(context, None, DEPARTED) is None


def test_claims_of_a_peer_are_inherited_once_a_takeover_has_superseded_them() -> None:
    cluster, host, _, dead = three_hosts()
    fill(dead, 20)
    cluster.settle()
    assert superseded_claims(host.context, host.allocator.ring, dead.name) is None
    cluster.partition(dead)
    remove(host, "h3")
    claims = [claim for _, claim in host.context.facts.of(dead.name, RingClaim)]
    assert claims
    assert superseded_claims(host.context, host.allocator.ring, dead.name) == claims
