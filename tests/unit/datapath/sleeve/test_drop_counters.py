"""Tests that the sleeve's drops from all sources are reported under their metric labels."""

import random

from datapath.sleeve.decoder import Drop
from datapath.sleeve.drop_counters import DropCounters
from tests.unit.datapath.sleeve.loopback_end import End
from tests.unit.datapath.sleeve.sleeve_pair import small_frame


def test_only_reasons_that_have_occurred_are_reported_and_reading_resets_none(ends: tuple[End, End]) -> None:
    local, remote = ends
    counters = DropCounters()

    def values() -> dict[str, int]:
        return counters.values(remote.decoder, [remote.neighbour], [remote.udp])

    assert values() == {}
    datagram = local.seal(small_frame(random.Random(1), 60))
    for _ in range(3):
        remote.open(datagram)
        counters.count("false probes", 2)
    remote.neighbour.endpoint.errors, counters.overrun = 4, 5
    expected = {
        f"datagrams {Drop.REPLAYED.value}": 2,
        "false probes": 6,
        "datagrams that the kernel did not take": 4,
        "datagrams, or trains of them, that came faster than they could be read": 5,
    }
    assert [values(), values()] == [expected, expected]
