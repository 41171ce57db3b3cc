"""Tests when the polling loop pauses and ends, with a clock that only its pauses advance."""

from types import SimpleNamespace

import pytest

from adapters.shared import polling


@pytest.mark.parametrize(("timeout_s", "expected"), [(0, [(0, 0)]), (5, [(0, 0), (1, 2), (2, 4), (3, 6)])])
def test_first_poll_is_at_once_and_the_last_follows_the_timeout(
    monkeypatch: pytest.MonkeyPatch, timeout_s: int, expected: list[tuple[int, int]]
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append))
    assert [(number, sum(pauses)) for number in polling.polls(timeout_s, 2)] == expected
