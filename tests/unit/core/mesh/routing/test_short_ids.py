"""Tests short IDs, which identify hosts in VXLAN headers: each host picks one, and the lower peer name wins a tie."""

import random

from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import short_id_key
from core.facts.types import ShortIdRecord, put
from core.mesh.routing.short_ids import ShortIds
from core.types import PeerName
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, LOW, ME, config


class Harness:
    """The short ID component of one host, which can receive the short IDs of peers."""

    def __init__(self) -> None:
        self.context = Context(config(), Store(), FactIndex(Origin(ME, 1)), random.Random(1))
        self.short_ids = ShortIds(self.context)

    def receive_short_id(self, peer: PeerName, number: int) -> None:
        change = put(short_id_key(), ShortIdRecord(number))
        self.context.facts.absorb(Origin(peer, 1), (Fact(1, change.key, change.kind, change.body),))


def test_short_id_is_chosen_once_and_stays_stable() -> None:
    harness = Harness()
    assert harness.short_ids.mine() is None
    harness.short_ids.settle()
    mine = harness.short_ids.mine()
    assert mine is not None
    harness.short_ids.settle()
    assert harness.short_ids.mine() == mine
    assert not harness.context.marks


def test_short_id_collision_is_won_by_the_lower_peer_name() -> None:
    harness = Harness()
    harness.short_ids.settle()
    mine = harness.short_ids.mine()
    assert mine is not None
    harness.receive_short_id(HIGH, mine)
    harness.short_ids.settle()
    assert harness.short_ids.mine() == mine, "this host has the lower peer name"
    harness.receive_short_id(LOW, mine)
    assert harness.short_ids.mine() is None
    harness.short_ids.settle()
    assert harness.short_ids.mine() not in (None, mine)
    assert harness.context.marks["shortids.clash-lost"] == 1
