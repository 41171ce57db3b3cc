"""Tests that a process raises its soft limit on open files as far as needed, up to the hard limit."""

import resource

import pytest

from adapters.agent.lifecycle.open_file_limit import WANTED, raise_limit


@pytest.mark.parametrize(
    ("before", "after"),
    [((1_024, 4_096), 4_096), ((1_024, 1 << 20), WANTED), ((1 << 20, 1 << 20), 1 << 20), ((1_024, 1_024), 1_024)],
)
def test_soft_open_file_limit_is_raised_within_the_hard_limit_and_never_lowered(
    monkeypatch: pytest.MonkeyPatch, before: tuple[int, int], after: int
) -> None:
    limits = [before]
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, limit: limits.append(limit))
    assert raise_limit() == after
    assert limits[-1] == (after, before[1])
