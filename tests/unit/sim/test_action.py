"""Tests the names under which actions are stored, and the lists in their captions."""

from __future__ import annotations

from sim import actions
from sim.action import FORMER_NAMES, action_name, listed


def test_renamed_action_keeps_its_stored_name_and_an_alias() -> None:
    assert action_name(actions.StepClock) == "step-clock"
    assert action_name(actions.ReleaseAddresses) == "give-back"
    for name, former in FORMER_NAMES.items():
        assert getattr(actions, former) is getattr(actions, name)


def test_list_is_abbreviated_only_beyond_three_names() -> None:
    assert listed(("a", "b", "c")) == "a, b, c"
    assert listed(("a", "b", "c", "d")) == "a, b and 2 more"
