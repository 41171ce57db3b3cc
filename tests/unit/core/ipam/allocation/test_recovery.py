"""Tests that a host that has lost its disk recovers its addresses."""

from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.types import address_of, cidr_of
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.ipam.clusters import committed_reply, deliver_stream


def adopt_first_incarnation(host: Host) -> None:
    def adopt() -> None:
        assert host.allocator.adopt()
        host.context.write(put(peer_key(), PeerRecord(host.config.nickname, "0", 6783, 1)))
        host.allocator.facts_changed()

    host.do(adopt)
    host.do(lambda: host.context.forget_superseded(host.name))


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
    adopt_first_incarnation(h1)
    assert committed_reply(h1, request) == "10.32.0.2/26"
    assert h1.allocator.held("a") == (cidr_of("10.32.0.1/26"),)
    cluster.settle()
    cluster.check_safety()
    assert not any(lo <= address_of("10.32.0.20") < hi for lo, hi in h1.owned_blocks())


def test_a_new_incarnation_keeps_a_grant_that_its_receiver_has_not_confirmed() -> None:
    cluster = Cluster(3)
    cluster.settle()
    h1, h2, h3 = cluster.hosts
    request = h2.claim("b", "10.32.0.10/26")
    cluster.deliver(0)
    deliver_stream(h1, h2)
    deliver_stream(h1, h3)
    assert h2.reply(request) == ""
    cluster.partition(h2)
    h1.wipe()
    cluster.exchange()
    h1.in_sync = True
    adopt_first_incarnation(h1)
    assert h1.owned_blocks()
    cluster.check_safety()
