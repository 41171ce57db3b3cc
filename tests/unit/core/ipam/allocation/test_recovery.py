"""Tests that a host that has lost its disk recovers its addresses."""

from __future__ import annotations

from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.types import address_of, cidr_of
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.ipam.clusters import committed_reply


def test_a_new_incarnation_assigns_nothing_before_it_has_adopted_the_old_one() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h1.allocate("a")
    claim_request = h2.claim("b", "10.32.0.20/26")
    cluster.settle()
    assert h2.reply(claim_request) == ""
    h1.wipe()
    cluster.exchange()
    h1.in_sync = True
    request = h1.allocate("c")
    assert committed_reply(h1, request) is None

    def adopt() -> None:
        assert h1.allocator.adopt()
        h1.context.write(put(peer_key(), PeerRecord("h1", "0", 6783, 1)))
        h1.allocator.facts_changed()

    h1.do(adopt)
    h1.do(lambda: h1.context.forget_superseded(h1.name))
    assert committed_reply(h1, request) == "10.32.0.2/26"
    assert h1.allocator.held("a") == (cidr_of("10.32.0.1/26"),)
    cluster.settle()
    cluster.check_safety()
    assert not any(lo <= address_of("10.32.0.20") < hi for lo, hi in h1.owned_blocks())
