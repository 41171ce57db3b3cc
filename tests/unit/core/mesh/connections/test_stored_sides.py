"""Tests which of several separations is in force."""

import pytest

from core.facts.keys import separation_key
from core.facts.types import SeparationRecord, put
from core.mesh.connections.stored_sides import StoredSides
from core.types import PeerName
from tests.unit.core.mesh.connections.known_facts import A, B, C, context_with

TWO_SIDES, THREE_SIDES = (f"{A} {B}", C), (A, B, C)


@pytest.mark.parametrize("writers", [(B, C), (C, B)])
@pytest.mark.parametrize(
    ("winner", "loser"),
    [
        pytest.param((2, THREE_SIDES), (1, TWO_SIDES), id="later"),
        pytest.param((1, TWO_SIDES), (1, THREE_SIDES), id="concurrent with fewer sides"),
        pytest.param((1, ()), (1, TWO_SIDES), id="concurrent reunion"),
    ],
)
def test_later_separation_wins_and_else_that_with_fewer_sides(
    writers: tuple[PeerName, PeerName], winner: tuple[int, tuple[str, ...]], loser: tuple[int, tuple[str, ...]]
) -> None:
    changes = ([put(separation_key(), SeparationRecord(*record))] for record in (winner, loser))
    sides = StoredSides(context_with(dict(zip(writers, changes, strict=True)))).get()
    assert sorted(" ".join(sorted(side)) for side in sides) == list(winner[1])
