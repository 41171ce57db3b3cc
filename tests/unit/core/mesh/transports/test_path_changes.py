"""Tests which changes of the path to a peer are counted. `tests/sim/test_outage_trace.py` tests whole networks."""

import pytest

from core.context import FixedNetwork
from core.facts.keys import home_key
from core.facts.types import HomeRecord, put
from core.mesh.transports.path_changes import PathChanges, PathCounts
from core.mesh.transports.transport_selection import TransportSelection
from core.types import PeerName
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.playbook import HIGH, LOW, ME


@pytest.mark.parametrize(
    ("next_hops", "counts"),
    [
        pytest.param([LOW, LOW], PathCounts(), id="same relay"),
        pytest.param([LOW, None], PathCounts(lost=1), id="lost"),
        pytest.param([LOW, None, LOW], PathCounts(lost=1, restored=1), id="restored"),
        pytest.param([HIGH, LOW], PathCounts(moved=1), id="moved to a relay"),
    ],
)
def test_route_change_is_counted_although_the_links_of_this_host_are_the_same(
    next_hops: list[PeerName | None], counts: PathCounts
) -> None:
    context = context_of()
    introduce(context, ME, LOW, HIGH)
    publish(context, HIGH, put(home_key(), HomeRecord("10.32.0.0/24", "")))
    publish(context, ME, link_to(LOW), link_to(HIGH))
    changes = PathChanges(context, TransportSelection(context))
    for hop in next_hops:
        context.network = FixedNetwork(next_hops={LOW: LOW} if hop is None else {LOW: LOW, HIGH: hop})
        changes.facts_changed()
    assert changes.describe() == {LOW: PathCounts(), HIGH: counts}
