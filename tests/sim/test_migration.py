"""Simulates a migration from Weave Net while both networks allocate addresses, under crashes and partitions."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from core.replica import Replica
from sim.expected.state import Violation
from sim.migration import UNIVERSE, migrate


def test_migration_neither_changes_nor_duplicates_an_address() -> None:
    steps = sum((Counter(migrate(seed)) for seed in range(8)), Counter())
    assert len(steps) == 7, "every kind of step was run"


def test_host_that_inherits_more_addresses_than_it_owned_is_a_violation() -> None:
    def inherit_everything(config, *rest):
        everything = tuple((part.lo, part.hi) for part in UNIVERSE.parts)
        return Replica(replace(config, seed=replace(config.seed, inherited=everything)), *rest)

    with pytest.raises(Violation):
        [migrate(seed, inherit_everything) for seed in range(8)]
