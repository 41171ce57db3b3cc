"""Tests the simulator's model of which services must exist."""

import pytest

from sim.expected.services import ExpectedServices, Promised


def test_service_can_be_changed_only_on_its_host_and_after_a_confirmation() -> None:
    services = ExpectedServices()
    assert services.record_request(0, 1, "c1")
    assert not services.record_request(0, 1, "c2")
    services.answered("s1", is_done=True)
    assert not services.remove(1, 1)
    assert services.sure() == ((1, Promised(0, "c1", is_sure=True)),)


def test_service_that_a_second_host_exports_may_be_changed_anywhere_and_is_left_to_the_model_of_writes() -> None:
    services = ExpectedServices()
    assert services.record_request(0, 1, "c1")
    assert services.record_request(1, 1, "c2")
    assert services.remove(2, 1)
    services.answered("s1", is_done=True)
    assert services.sure() == ()


@pytest.mark.parametrize(("is_done", "gone"), [(True, [True]), (False, [])])
def test_confirmed_removal_is_expected_and_a_refused_one_leaves_no_expectation(is_done: bool, gone: list[bool]) -> None:
    services = ExpectedServices()
    services.record_request(0, 1, "")
    services.answered("s1", is_done=True)
    assert services.remove(0, 1)
    services.answered("s1", is_done=is_done)
    assert [service.is_gone for _, service in services.sure()] == gone
