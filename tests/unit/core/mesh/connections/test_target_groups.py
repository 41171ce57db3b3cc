"""Tests which peers are at the targets of a host, and which count as retired."""

import pytest

from core.facts.keys import home_key, last_addresses_key, retired_key, target_key
from core.facts.types import HomeRecord, LastAddresses, RetiredRecord, TargetRecord, put
from core.mesh.connections.target_groups import retired_peers, target_pairs
from core.types import PeerName
from tests.unit.core.contexts import introduce, link_to
from tests.unit.core.mesh.connections.known_facts import A, B, C, D, context_with

HOME = put(home_key(), HomeRecord("10.32.0.0/12", "ring"))


@pytest.mark.parametrize(("missing", "retired"), [((), {C}), ((D,), set())], ids=["with consent", "forced"])
def test_removed_host_is_retired_only_if_all_members_have_consented(
    missing: tuple[str, ...], retired: set[str]
) -> None:
    context = context_with({B: [HOME, put(retired_key(C), RetiredRecord(1, 1, 0, missing))], C: [HOME], D: [HOME]})
    assert C in context.removed_peers()
    assert retired_peers(context) == retired


@pytest.mark.parametrize(
    ("target", "found_peer", "peers"),
    [
        pytest.param("192.0.2.3", "", [C], id="address of a link"),
        pytest.param("192.0.2.3:7000", "", [C], id="other port"),
        pytest.param("[fd00::4]:6783", "", [D], id="IPv6"),
        pytest.param("198.51.100.4", "", [D], id="address of an earlier link"),
        pytest.param("n3", "", [C], id="nickname"),
        pytest.param("192.0.2.3", D, [D], id="found peer comes first"),
        pytest.param("192.0.2.3", "02:00:00:00:00:99", [C], id="found peer is unknown"),
        pytest.param("192.0.2.99", "", [], id="unknown address"),
        pytest.param("[[", "", [], id="malformed"),
    ],
)
def test_target_is_matched_with_the_peers_that_may_be_there(
    target: str, found_peer: str, peers: list[PeerName]
) -> None:
    seen_by_b = [
        link_to(C, "192.0.2.3:40000"),
        link_to(D, "[fd00::4]:6783"),
        put(last_addresses_key(), LastAddresses((f"{D} 198.51.100.4:6783",), ())),
    ]
    context = context_with({A: [put(target_key(target), TargetRecord(target, found_peer))], B: seen_by_b})
    introduce(context, C, D)
    assert list(target_pairs(context.facts)) == [(A, peer) for peer in peers]
