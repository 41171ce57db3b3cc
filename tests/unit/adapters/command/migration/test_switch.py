"""Tests that the cutover of a migration cannot be interrupted."""

from __future__ import annotations

import signal

import pytest

from adapters.command.migration import switch


def test_control_c_during_the_switch_is_acknowledged_and_held_back(capfd: pytest.CaptureFixture[str]) -> None:
    with switch.uninterrupted() as received:
        signal.raise_signal(signal.SIGINT)
    assert received == [signal.SIGINT]
    assert "cannot be interrupted" in capfd.readouterr().err
