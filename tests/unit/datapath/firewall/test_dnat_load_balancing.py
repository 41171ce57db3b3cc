"""Tests how listeners become the elements of the DNAT maps, and are read back from them."""

from __future__ import annotations

from collections import Counter

import pytest

from core.kernel.nat_objects import Listener
from datapath.firewall.dnat_load_balancing import DnatMaps


def backends(count: int) -> tuple[tuple[str, int], ...]:
    return tuple((f"10.32.0.{number}", 80) for number in range(1, count + 1))


@pytest.mark.parametrize(("count", "shares"), [(1, [8]), (3, [3, 3, 2]), (8, [1] * 8)])
def test_slots_are_spread_evenly_over_the_backends(count: int, shares: list[int]) -> None:
    elements = DnatMaps(slots=8).elements([Listener("tcp", "", 80, backends(count))])
    assert list(elements) == [("ports4", f"6 . 80 . {slot}") for slot in range(8)]
    assert list(Counter(elements.values()).values()) == shares


@pytest.mark.parametrize(("slots", "count"), [(0, 1), (4, 3), (4, 9)])
def test_listeners_are_read_back_even_with_more_backends_than_slots(slots: int, count: int) -> None:
    listeners = (
        Listener("tcp", "", 80, (*backends(count), ("fd00::7", 8080))),
        Listener("udp", "192.0.2.1", 53, backends(count)),
    )
    assert DnatMaps(slots).listeners(DnatMaps(slots).elements(listeners)) == listeners


@pytest.mark.parametrize("protocol", ["tcp", 6])
def test_listing_is_parsed_with_protocol_names_or_numbers_and_foreign_elements_stand_out(protocol: str | int) -> None:
    maps, listener = DnatMaps(slots=1), Listener("tcp", "", 80, backends(1))
    ours, foreign = (
        [{"concat": [protocol, port, 0]}, {"concat": ["10.32.0.1", 80]}] for port in (80, {"range": [1, 9]})
    )
    assert maps.parse([{"map": {"name": "ports4", "elem": [ours]}}]) == maps.elements([listener])
    damaged = maps.parse([{"map": {"name": "ports4", "elem": [ours, foreign]}}])
    assert (len(damaged), maps.listeners(damaged)) == (2, (listener,))
