"""A process raises its limit of open files as far as the host allows."""

from __future__ import annotations

import resource

import pytest

from adapters.agent.lifecycle.open_file_limit import WANTED, raise_limit


@pytest.mark.parametrize(
    ("before", "after"),
    [((1_024, 4_096), 4_096), ((1_024, 1 << 20), WANTED), ((1 << 20, 1 << 20), 1 << 20), ((1_024, 1_024), 1_024)],
)
def test_the_limit_rises_as_far_as_the_host_lets_it(
    monkeypatch: pytest.MonkeyPatch, before: tuple[int, int], after: int
) -> None:
    limits = [before]
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, limit: limits.append(limit))
    assert raise_limit() == after
    assert limits[-1] == (after, before[1])
