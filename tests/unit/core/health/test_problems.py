"""Tests the problem codes for the errors of a TCP socket."""

import errno

import pytest

from core.health.problems import Problem, socket_problem


def test_timeout_means_a_firewall_only_while_connecting() -> None:
    assert socket_problem(errno.ETIMEDOUT, is_established=False) is Problem.CONNECT_TIMEOUT
    assert socket_problem(errno.ETIMEDOUT, is_established=True) is Problem.CONNECTION_STALLED


@pytest.mark.parametrize("number", [None, errno.EMFILE])
def test_error_without_a_known_errno_is_not_blamed_on_the_network(number: int | None) -> None:
    assert socket_problem(number, is_established=False) is Problem.UNKNOWN
