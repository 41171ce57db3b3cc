"""Tests the rules that the transition tables of transports and probers must follow."""

import pytest

from core.mesh.transports.path_state import (
    PATH_TRANSITIONS,
    PROBER_TRANSITIONS,
    PathInput,
    PathState,
    ProberInput,
    ProberState,
)


@pytest.mark.parametrize("state", PathState)
def test_result_of_a_probe_decides_in_every_state(state: PathState) -> None:
    assert PATH_TRANSITIONS.get((state, PathInput.PROBES_ANSWERED), state) is PathState.UP
    assert PATH_TRANSITIONS.get((state, PathInput.PROBES_LOST), state) is PathState.DOWN


def test_only_lost_probes_take_a_transport_down() -> None:
    assert {cause for (_, cause), state in PATH_TRANSITIONS.items() if state is PathState.DOWN} == {
        PathInput.PROBES_LOST
    }


@pytest.mark.parametrize("state", ProberState)
def test_exit_of_the_prober_is_remembered_for_the_rest_of_the_session(state: ProberState) -> None:
    for cause in ProberInput:
        following = PROBER_TRANSITIONS.get((state, cause), state)
        assert following.has_died == (state.has_died or cause is ProberInput.EXITED)
        assert following.is_reporting == (cause is ProberInput.REPORTED)
