"""Tests that a nearly full disk is a warning until space is freed."""

from pathlib import Path

import pytest

from adapters.agent.storage.free_space import is_nearly_full
from adapters.agent.watchers import disk_watch
from core.health.diagnostic import WARNING
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running
from tests.unit.adapters.shared.failing_jobs import until

MIB = 1 << 20


@pytest.mark.parametrize(
    ("total_mib", "free_mib", "expected"), [(10_000, 63, True), (10_000, 64, False), (16, 1, True), (16, 8, False)]
)
def test_a_small_disk_is_not_full_merely_because_it_is_small(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, total_mib: int, free_mib: int, expected: bool
) -> None:
    monkeypatch.setattr("shutil.disk_usage", lambda _: (total_mib * MIB, 0, free_mib * MIB))
    assert is_nearly_full(tmp_path / "missing") is expected


def test_a_full_disk_is_a_warning_until_space_is_freed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = [1000 * MIB, 0, 0]

    async def test() -> None:
        watch = disk_watch.DiskWatch(tmp_path, lambda *_: None)
        async with running(watch):
            await until(lambda: bool(list(watch.problems())))
            assert [(problem.verdict, problem.kind) for problem in watch.problems()] == [(WARNING, "disk-nearly-full")]
            usage[2] = 500 * MIB
            await until(lambda: not list(watch.problems()))

    monkeypatch.setattr("shutil.disk_usage", lambda _: tuple(usage))
    monkeypatch.setattr(disk_watch, "PAUSE_S", 0.001)
    run(test)
