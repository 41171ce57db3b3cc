"""Tests when a host purges a departed peer, and which of its own records go with it."""

import pytest

from core.config import PURGE_MS
from core.context import FixedNetwork
from core.facts.keys import forgotten_key, home_key, peer_key
from core.facts.removed_peers import retire
from core.facts.types import ForgottenRecord, HomeRecord, PeerRecord, PurgedRecord, put
from core.membership.purge import CHECK_MS, TIMER, Purge
from core.types import PeerName
from core.version import VERSION
from tests.unit.core.contexts import introduce, link_to, publish
from tests.unit.core.ipam.clusters import one_host

LEFT = PeerName("7e:00:00:00:00:01")
FIRST = PeerName("00:00:00:00:00:01")
"""A member whose turn is before that of the tested host."""


class Purger:
    """A host that learns at time 0 that `LEFT` has left."""

    def __init__(self, *reached: PeerName) -> None:
        self._host = one_host()
        self.context, self._purge = self._host.context, Purge(self._host.context, self._host.allocator)
        self.context.network = FixedNetwork(reached=frozenset((self._host.name, *reached)))
        self.context.write(put(peer_key(), PeerRecord("h1", VERSION, 6783, 0)))
        introduce(self.context, LEFT, FIRST, version=VERSION)
        publish(self.context, FIRST, put(home_key(), HomeRecord("10.32.0.0/26", "")))
        assert not self.purges_at(0)

    def purges_at(self, now_ms: int) -> bool:
        """Run the check at this time; return whether anything has been purged so far."""
        self._host.cluster.now_ms = now_ms
        self._host.do(lambda: self._purge.timer(TIMER))
        return self.context.facts.has(PurgedRecord)


@pytest.mark.parametrize(("state", "is_checking"), [("member", False), ("left", True), ("removed", True)])
def test_checks_start_when_a_peer_has_left_or_was_removed(state: str, is_checking: bool) -> None:
    host = one_host()
    context, purge = host.context, Purge(host.context, host.allocator)
    introduce(context, FIRST, version=VERSION)
    if state != "left":
        publish(context, FIRST, put(home_key(), HomeRecord("10.32.0.0/26", "")))
    if state == "removed":
        context.write(retire(context, FIRST, ()))
    host.do(purge.facts_changed)
    assert (TIMER in host.timers) == is_checking


def test_peer_is_purged_after_a_day_without_waiting_for_members_that_are_unreachable() -> None:
    host = Purger()
    assert [host.purges_at(now_ms) for now_ms in (PURGE_MS - 1, PURGE_MS)] == [False, True]


def test_reachable_member_with_a_lower_name_has_the_first_turn() -> None:
    host = Purger(FIRST)
    assert [host.purges_at(now_ms) for now_ms in (PURGE_MS, PURGE_MS + 2 * CHECK_MS)] == [False, True]


def test_new_fact_of_the_peer_restarts_the_day() -> None:
    host = Purger()
    publish(host.context, LEFT, link_to(FIRST))
    assert [host.purges_at(now_ms) for now_ms in (CHECK_MS, PURGE_MS, PURGE_MS + CHECK_MS)] == [False, False, True]


def test_forgotten_member_stays_forgotten_when_another_peer_is_purged() -> None:
    host = Purger()
    context = host.context
    for peer in (LEFT, FIRST):
        context.write(put(forgotten_key(peer), ForgottenRecord("192.0.2.1:6783")))
    host.purges_at(PURGE_MS)
    # Another host's list counts at once, and our own only when it is on disk.
    publish(context, FIRST, *(put(key, part) for key, part in context.facts.of(context.me, PurgedRecord)))
    host.purges_at(PURGE_MS + CHECK_MS)
    assert [key for key, _ in context.facts.of(context.me, ForgottenRecord)] == [forgotten_key(FIRST)]
