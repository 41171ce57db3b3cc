"""Tests how an upgrade converts the `weave forget` of version 0.12.0."""

from __future__ import annotations

from core.facts.keys import forgotten_key, home_key, peer_key, separation_key
from core.facts.types import ForgottenRecord, HomeRecord, PeerRecord, SeparationRecord, put
from core.mesh.connections.earlier_splits import EarlierSplits
from core.mesh.connections.stored_sides import StoredSides
from tests.unit.core.mesh.connections.known_facts import A, B, C, D, context_with


def test_second_upgrade_keeps_the_sides_that_are_out_of_reach() -> None:
    home = put(home_key(), HomeRecord("10.32.0.0/12", "ring"))
    changes = {peer: [home, put(peer_key(), PeerRecord(peer, "0.12.0", 6783, 0))] for peer in (A, B, C, D)}
    changes[A] += (
        put(separation_key(), SeparationRecord(1, (f"{A} {B}", C, D))),
        put(forgotten_key(B), ForgottenRecord("192.0.2.2", separates=True)),
    )
    context = context_with(changes)
    stored = StoredSides(context)
    EarlierSplits(context, stored).update()
    assert sorted(sorted(side) for side in stored.get()) == [[A], [B], [C], [D]]
