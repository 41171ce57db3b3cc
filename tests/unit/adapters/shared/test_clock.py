"""Tests that periodic timers share their wake-ups."""

from types import SimpleNamespace

import pytest

from adapters.shared import clock


def test_periodic_checks_wake_up_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "time", SimpleNamespace(monotonic=lambda: 104.75))
    assert [clock.until_tick_s(interval_s) for interval_s in (0.5, 1, 5, 10)] == [0.25, 0.25, 0.25, 5.25]
