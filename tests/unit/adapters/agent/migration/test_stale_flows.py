"""Tests when the agent makes Weave Net's routers flush their flows."""

from pathlib import Path

import pytest

from adapters.agent.migration import stale_flows
from adapters.agent.migration.stale_flows import StaleFlows
from core.log_level import LogLevel
from tests.unit.adapters.agent.loop_harness import run


def levels_logged(directory: Path, monkeypatch: pytest.MonkeyPatch, peer_counts: list[int]) -> list[LogLevel]:
    """Run one interval for each number of peers. The gateway is missing, so every attempt at a flush is logged."""
    monkeypatch.setattr(stale_flows, "ROUNDS", 2)
    monkeypatch.setattr(stale_flows, "INTERVAL_S", 0)
    gateway, levels = directory / "gateway" / "api.sock", list[LogLevel]()
    gateway.parent.mkdir()

    def peers() -> range:
        if len(peer_counts) == 1:
            gateway.parent.rmdir()
        return range(peer_counts.pop(0))

    run(StaleFlows(gateway, peers, lambda _, action: action(), lambda level, _: levels.append(level)).run)
    return levels


def test_flushes_stop_after_a_few_rounds_and_only_the_last_failure_is_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert levels_logged(tmp_path, monkeypatch, [1] * 5) == [LogLevel.DEBUG, LogLevel.WARNING]


def test_new_peer_starts_the_rounds_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert levels_logged(tmp_path, monkeypatch, [1, 1, 1, 2, 2, 2]) == [LogLevel.DEBUG, LogLevel.WARNING] * 2
