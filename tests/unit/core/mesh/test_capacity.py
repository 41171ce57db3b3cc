"""Tests when a network is reported as nearly full or full. `tests/sim/test_capacity.py` tests who may join."""

import pytest

from core.mesh.capacity import full_alarms, nearly_full_warning
from tests.unit.core.playbook import config


@pytest.mark.parametrize(
    ("hosts", "has_warning", "has_alarm"),
    [(79, False, False), (80, True, False), (99, True, False), (100, False, True)],
)
def test_warning_begins_at_80_percent_and_gives_way_to_the_alarm(
    hosts: int, has_warning: bool, has_alarm: bool
) -> None:
    settings = config(hosts_max=100)
    assert bool(nearly_full_warning(settings, hosts)) == has_warning
    assert bool(full_alarms(settings, hosts)) == has_alarm
