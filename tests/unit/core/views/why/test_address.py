"""Tests how `weave why` explains an IP address."""

from core.facts.causes import reason_of
from core.facts.keys import address_key
from core.facts.types import (
    AddressRecord,
)
from core.types import Address, address_of
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import MINUTE_MS, history_fact, lines, why, write


def test_address_in_a_granted_block_is_explained_on_a_third_host(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    share = sum(hi - lo for lo, hi in h1.owned_blocks())
    for index in range(share - 1):
        h1.allocate(f"fill{index}")
    cluster.settle()
    assert sum(hi - lo for lo, hi in h1.owned_blocks()) == share, "no block has been granted yet"
    cluster.wall_ms = 2 * MINUTE_MS
    request = h1.allocate("web")
    cluster.settle()
    address = (h1.reply(request) or "").partition("/")[0]
    explanation = why(h3, address)
    assert explanation.kind == "address"
    assert explanation.headline == f"{address} is held by web on h1"
    allocation, span, claim, grant, seed, *decided = explanation.steps
    assert (allocation.text, allocation.at_ms) == ("h1 allocated it to web (allocate)", 2 * MINUTE_MS)
    assert allocation.fact.startswith(f"{h1.name}@1 #")
    assert span.text.endswith("belongs to h1")
    assert (claim.text.partition(": ")[2], claim.at_ms) == ("given by h2 to h1 on its request", 2 * MINUTE_MS)
    assert claim.fact.startswith(f"{h1.name}@1 #")
    assert grant.text.startswith("h2 granted")
    assert grant.fact.startswith(f"{h2.name}@1 #")
    assert seed.text.endswith("belonged to h2: 10.32.0.0/26 was divided among h1, h2, h3")
    assert all(step.text.endswith("recorded that decision") for step in decided)


def test_unused_address_is_explained_with_the_owner_of_its_block(cluster: Cluster) -> None:
    explanation = why(cluster.hosts[2], "10.32.0.1/26")
    assert explanation.headline == "10.32.0.1 is not in use"
    assert lines(explanation)[0].endswith("belongs to h1")


def test_address_outside_the_allocation_range_is_reported_as_such(cluster: Cluster) -> None:
    assert "it is outside the allocation range 10.32.0.0/26" in lines(why(cluster.hosts[0], "192.168.1.1"))[0]


def test_address_with_two_leases_is_reported_as_a_conflict(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    for host, ident in ((h1, "a"), (h2, "b")):
        write(
            host,
            address_key(ident, address_of("10.32.0.1")),
            AddressRecord(address_of("10.32.0.1"), 122, reason_of("claim"), 5),
        )
    cluster.settle()
    explanation = why(h3, "10.32.0.1")
    assert explanation.headline == "10.32.0.1 is in CONFLICT: it is used by a on h1 and b on h2"
    assert any("restart all but one of them" in line for line in lines(explanation))


def test_earlier_holders_of_an_address_come_from_the_history(cluster: Cluster) -> None:
    h1 = cluster.hosts[0]
    address = address_of("10.32.0.9")
    key = address_key("old", address)
    history = (
        history_fact(h1, 900, 1_000, key, AddressRecord(address, 122, reason_of("attach"), 1_000)),
        history_fact(h1, 901, 2_000, key, None),
        history_fact(h1, 902, 2_500, address_key("other", Address(address + 1)), None),
    )
    explanation = why(cluster.hosts[1], "10.32.0.9", history)
    assert lines(explanation)[:2] == ["  h1 released it from old", "  previously, h1 allocated it to old (attach)"]
    assert [step.at_ms for step in explanation.steps[:2]] == [2_000, 1_000]
