"""A context of the host `A` that has received some facts."""

import random
from collections.abc import Mapping, Sequence

from core.config import Config
from core.context import Context
from core.facts.index import FactIndex
from core.types import PeerName
from crdt.fact import Change, Fact, Origin
from crdt.store import Store

A, B, C, D = (PeerName(f"02:00:00:00:00:0{number}") for number in range(1, 5))


def context_with(changes: Mapping[PeerName, Sequence[Change]]) -> Context:
    """`changes` are those of each writer."""
    context = Context(Config(peer=A, nickname="a"), Store(), FactIndex(Origin(A, 1)), random.Random(0))
    for peer, written in changes.items():
        facts = tuple(Fact(seq, change.key, change.kind, change.body) for seq, change in enumerate(written, 1))
        context.facts.absorb(Origin(peer, 1), facts)
    return context
