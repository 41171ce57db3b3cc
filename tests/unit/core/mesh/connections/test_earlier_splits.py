"""Tests how an upgrade converts the `weave forget` of version 0.12.0."""

from __future__ import annotations

import pytest

from core.facts.keys import forgotten_key, home_key, peer_key, separation_key
from core.facts.types import ForgottenRecord, HomeRecord, PeerRecord, SeparationRecord, put
from core.mesh.connections.earlier_splits import EarlierSplits
from core.mesh.connections.stored_sides import StoredSides
from core.types import PeerName
from tests.unit.core.contexts import context_of, introduce, link_to, publish, reach
from tests.unit.core.mesh.connections.known_facts import A, B, C, D, context_with
from tests.unit.core.playbook import HIGH, LOW, ME

HOME = put(home_key(), HomeRecord("10.32.0.0/12", "ring"))
FORGOTTEN = ForgottenRecord("192.0.2.2", separates=True)


def test_second_upgrade_keeps_the_sides_that_are_out_of_reach() -> None:
    changes = {peer: [HOME, put(peer_key(), PeerRecord(peer, "0.12.0", 6783, 0))] for peer in (A, B, C, D)}
    changes[A] += (
        put(separation_key(), SeparationRecord(1, (f"{A} {B}", C, D))),
        put(forgotten_key(B), FORGOTTEN),
    )
    context = context_with(changes)
    stored = StoredSides(context)
    EarlierSplits(context, stored).update()
    assert sorted(sorted(side) for side in stored.get()) == [[A], [B], [C], [D]]


@pytest.mark.parametrize(
    ("writer", "reached", "undecided"),
    [(LOW, (LOW, B), [(LOW, B)]), (HIGH, (HIGH, B), [(HIGH, B)]), (HIGH, (B,), []), (ME, (B,), [])],
    ids=["reachable with a lower name", "reachable with a higher name", "unreachable", "this host"],
)
def test_only_a_new_command_of_another_reachable_host_needs_a_decision(
    writer: PeerName, reached: tuple[PeerName, ...], undecided: list[tuple[PeerName, PeerName]]
) -> None:
    context = context_of()
    introduce(context, LOW, HIGH, B, version="0.12.0")
    reach(context, *reached)
    splits = EarlierSplits(context, StoredSides(context))
    splits.update()
    publish(context, writer, put(forgotten_key(B), FORGOTTEN))
    assert splits.update() == undecided


@pytest.mark.parametrize(
    ("journal", "neighbour", "has_record", "sides"),
    [
        pytest.param("0.12.0", "0.12.0", False, [[B], [ME, HIGH]], id="first upgrade"),
        pytest.param("0.14.0", "0.12.0", False, [[B], [ME, HIGH]], id="nothing was converted yet"),
        pytest.param("0.12.0", "0.12.0", True, [[B], [ME, HIGH]], id="upgrade after a downgrade"),
        pytest.param("0.12.0", "0.13.0", True, [], id="neighbour stores sides"),
        pytest.param("0.12.0", "0.14.0", True, [], id="neighbour has the same version"),
        pytest.param("0.13.0", "0.12.0", True, [], id="upgrade from a version that stores sides"),
        pytest.param("0.14.0", "0.12.0", True, [], id="restart"),
    ],
)
def test_commands_are_converted_unless_a_connected_host_has_maintained_the_stored_sides(
    journal: str, neighbour: str, has_record: bool, sides: list[list[PeerName]]
) -> None:
    context = context_of(version="0.14.0")
    for peer, version in ((ME, journal), (HIGH, neighbour), (B, "0.12.0")):
        introduce(context, peer, version=version)
        publish(context, peer, HOME)
    publish(context, HIGH, link_to(ME), put(forgotten_key(B), FORGOTTEN))
    publish(context, ME, link_to(HIGH))
    if has_record:
        publish(context, ME, put(separation_key(), SeparationRecord(1, ())))
    stored = StoredSides(context)
    EarlierSplits(context, stored).update()
    assert [sorted(side) for side in stored.get()] == sides
