"""Hosts move from Weave Net while both sides allocate, under crashes and partitions."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from core.replica import Replica
from sim.expected.state import Violation
from sim.migration import UNIVERSE, migrate


def test_no_address_changes_or_is_used_twice() -> None:
    steps = sum((Counter(migrate(seed)) for seed in range(8)), Counter())
    assert len(steps) == 7, "every kind of step took place"


def test_a_host_that_claims_more_than_it_owned_is_found_out() -> None:
    def greedy(config, *rest):
        everything = tuple((part.lo, part.hi) for part in UNIVERSE.parts)
        return Replica(replace(config, seed=replace(config.seed, inherited=everything)), *rest)

    with pytest.raises(Violation):
        [migrate(seed, greedy) for seed in range(8)]
