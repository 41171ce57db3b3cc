"""Tests which growth fails an endurance run, on made-up samples."""

from collections.abc import Callable
from itertools import accumulate
from xml.etree import ElementTree

import pytest

from tests.endurance.activity import Kind
from tests.endurance.growth import CPU, DESCRIPTORS, MEMORY, THREADS, Quantity, Sample, Series, Usage, series_of
from tests.endurance.report import chart

MINUTES = range(61)
Curve = Callable[[int], float]


def constant(_minute: int) -> float:
    return 1


def rising(minute: int) -> float:
    return 1 + minute / 20


def series(**curves: Curve) -> list[Series]:
    """Return the figures of a run in which these values change by the minute, as a multiple of their first."""
    memory, descriptors, threads, process, client, reference = (
        list(map(curves.get(name, constant), MINUTES))
        for name in ("memory", "descriptors", "threads", "process", "client", "reference")
    )
    process_s, client_s, reference_s = (list(accumulate(costs)) for costs in (process, client, reference))
    samples = [
        Sample(
            at,
            {"agent": Usage(60 * memory[at], int(90 * descriptors[at]), int(15 * threads[at]), process_s[at])},
            dict.fromkeys(Kind, 100 * at),
            {Kind.CONNECTION: client_s[at], Kind.REFERENCE: reference_s[at]},
        )
        for at in MINUTES
    ]
    return list(series_of(samples))


def not_level(**curves: Curve) -> list[Quantity]:
    return [item.quantity for item in series(**curves) if not item.is_level]


@pytest.mark.parametrize(
    ("name", "quantity"),
    [("memory", MEMORY), ("descriptors", DESCRIPTORS), ("threads", THREADS), ("process", CPU), ("client", CPU)],
)
def test_steady_growth_fails(name: str, quantity: Quantity) -> None:
    assert not_level(**{name: rising}) == [quantity]


def test_growth_during_the_warm_up_and_a_short_peak_pass() -> None:
    assert not_level(memory=lambda minute: min(minute, 15), descriptors=lambda minute: 9 if minute > 56 else 1) == []


def test_machine_that_becomes_slower_passes() -> None:
    assert not_level(process=rising, client=rising, reference=rising) == []


def test_chart_marks_what_is_not_level() -> None:
    labels = [element.text for element in ElementTree.fromstring(chart(series(memory=rising))).iter()]
    assert labels.count("agent: NOT LEVEL") == 1
