"""Tests the simulator's model of who was allocated which address."""

import pytest

from core.effects import Answer, Ok
from core.types import RequestId
from sim.expected.state import ExpectedState, Pending, User, Violation

REQUEST = RequestId(1)


def allocate(state: ExpectedState, host: int, *, ring: str = "ring", is_unaware: bool = False) -> None:
    """Allocate 10.32.0.1 to the user `c1` of a host."""
    state.users[host]["c1"] = User("c1", is_attached=False)
    state.record_request(host, REQUEST, Pending("c1", "take", 0))
    state.answered(host, "host", Answer(REQUEST, Ok("10.32.0.1/24")), ring=ring, is_unaware=is_unaware)


@pytest.fixture
def state() -> ExpectedState:
    expected = ExpectedState.of(2)
    allocate(expected, 0)
    return expected


@pytest.mark.parametrize("excuse", [{"ring": "another"}, {"is_unaware": True}])
def test_duplicate_of_a_host_that_could_not_know_is_tracked_until_it_is_released(
    state: ExpectedState, excuse: dict[str, object]
) -> None:
    allocate(state, 1, **excuse)
    assert [holder.host for holder in state.shared["10.32.0.1"]] == [0, 1]
    state.release_all(0, "c1")
    assert state.shared == {}


def test_address_may_be_reused_after_a_crash_only_if_its_release_was_pending(state: ExpectedState) -> None:
    state.crashed(0)
    with pytest.raises(Violation, match="I2"):
        allocate(state, 1)
    state.record_request(0, REQUEST, Pending("c1", "give-back", 0))
    state.crashed(0)
    allocate(state, 1)


def test_second_response_to_a_request_is_a_violation(state: ExpectedState) -> None:
    with pytest.raises(Violation, match="request 1, which is not pending"):
        state.answered(0, "host", Answer(REQUEST, Ok("")), ring="ring", is_unaware=False)
