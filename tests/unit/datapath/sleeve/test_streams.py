"""Tests the fallback to TCP on a slow line, in simulated time."""

import socket

import pytest

from datapath.sleeve.control import Path
from datapath.sleeve.neighbour import STREAM, STREAM_AGAIN_MS
from datapath.sleeve.streams import AUTH_TIMEOUT_MS
from tests.unit.datapath.sleeve.loopback_end import End
from tests.unit.datapath.sleeve.neighbour_pair import World

ROUND_TRIP_MS = 2_000
TWO_LOST_SYNS_MS = 3_000


def test_a_stream_has_two_slow_round_trips_and_two_lost_syns_to_authenticate(ends: tuple[End, End]) -> None:
    end = ends[0]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        stream = end.streams.take(socket.create_connection(listener.getsockname()), end.neighbour, 0)
        assert stream is not None
        end.streams.tick(TWO_LOST_SYNS_MS + 2 * ROUND_TRIP_MS)
        assert stream.connection.fileno() in end.streams
        end.streams.tick(AUTH_TIMEOUT_MS)
        assert stream.connection.fileno() == -1


def test_no_second_stream_is_requested_while_the_first_may_still_authenticate() -> None:
    assert STREAM_AGAIN_MS > AUTH_TIMEOUT_MS


@pytest.mark.parametrize("round_trip_ms", [ROUND_TRIP_MS, 3_500])
def test_one_stream_comes_up_and_stays_up_on_a_slow_line(round_trip_ms: int) -> None:
    world = World(round_trip_ms=round_trip_ms)

    def run(duration_ms: int) -> None:
        world.run(duration_ms, lambda _, transport, __: transport == STREAM)

    while not world.ends[0].stream_requests:
        run(25)
    run(2 * round_trip_ms)
    world.connect_stream()
    run(60_000)
    assert len(world.ends[0].stream_requests) == 1
    for end in world.ends:
        paths = [report for report in end.reports if isinstance(report, Path) and report.transport == STREAM]
        assert [path.is_up for path in paths] == [True]
