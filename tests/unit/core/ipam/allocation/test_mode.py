"""Tests the allocator's modes against the rules that keep addresses unique."""

from itertools import product

from core.ipam.allocation.mode import PERMISSIONS, Mode, mode_of

NAMES = ("is_ready", "is_resetting", "is_shutting_down", "is_cut_off")
CONDITIONS = [dict(zip(NAMES, values, strict=True)) for values in product((False, True), repeat=len(NAMES))]


def test_every_mode_can_occur_and_has_permissions() -> None:
    assert {mode_of(**condition) for condition in CONDITIONS} == set(Mode) == set(PERMISSIONS)


def test_each_permission_depends_only_on_the_conditions_that_concern_it() -> None:
    for condition in CONDITIONS:
        is_ready, is_resetting, is_shutting_down, is_cut_off = condition.values()
        may = PERMISSIONS[mode_of(**condition)]
        assert may.accept_requests == (not is_resetting), condition
        assert may.use_ring == is_ready, condition
        assert may.assign == (is_ready and not is_shutting_down and not is_cut_off), condition
        assert may.hand_back == (is_ready and not is_resetting), condition
        assert may.reorganise == (is_ready and not is_resetting and not is_shutting_down), condition
