"""Tests simulation campaigns (runs over many seeds): saving results, resuming, and reporting failures."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest

from sim.explore.campaign import FAILURES_SHOWN_MAX, Campaign, Running, explore
from sim.explore.coverage import Tally
from sim.explore.results import Finding, Ledger, Lost, Result, find
from sim.run import run_seed
from sim.scenario_file import dump, load

SCENARIO = dump(replace(run_seed(0).scenario, steps=()))
GOOD = find(0, "all").result


class FakeEngine:
    """A fake engine with predetermined failing and lost seeds."""

    def __init__(self, failing: Iterable[int] = (), lost: Iterable[int] = (), interrupted_at: int = -1) -> None:
        self._failing, self._lost, self._interrupted_at = list(failing), list(lost), interrupted_at
        self.requested: list[int] = []

    def run(self, seeds: Iterable[int]) -> Running:
        for seed in seeds:
            self.requested.append(seed)
            if seed == self._interrupted_at:
                raise KeyboardInterrupt
            if seed in self._lost:
                yield Lost(seed, "SIGKILL")
                continue
            violation = "I2: an address was given twice" if seed in self._failing else ""
            yield Finding(replace(GOOD, seed=seed, violation=violation), SCENARIO if violation else "")


class RecordingWatcher:
    """A watcher that records its callbacks."""

    def __init__(self) -> None:
        self.steps: list[int] = []
        self.texts: list[str] = []
        self.ended = False

    def begin(self, tally: Tally) -> None:
        self.steps.append(tally.seeds)

    def step(self, tally: Tally) -> None:
        self.steps.append(tally.seeds)

    def say(self, text: str) -> None:
        self.texts.append(text)

    def end(self, tally: Tally) -> None:
        self.ended = True


def test_a_campaign_without_failures_is_clean() -> None:
    log = RecordingWatcher()
    campaign = explore(range(3), engine=FakeEngine(), watcher=log)
    assert campaign.is_clean
    assert str(campaign).startswith("3 of 3 seeds run, 0 failed, 0 lost; ")
    assert campaign._repr_html_().startswith("<pre>3 of 3 seeds run")
    assert (log.steps, log.texts, log.ended) == ([0, 1, 2, 3], [], True)


def test_failing_seed_is_saved_as_a_scenario_and_reported_with_commands_to_debug_it(tmp_path: Path) -> None:
    log = RecordingWatcher()
    campaign = explore(range(5), engine=FakeEngine(failing=[3]), folder=tmp_path, watcher=log)
    path = tmp_path / "i2-3.json"
    assert load(path.read_text()).title == "Seed 3: I2: an address was given twice"
    assert not campaign.is_clean
    for text in (log.texts[0], str(campaign)):
        assert "FAILED: seed 3: I2: an address was given twice" in text
        assert f"    weave sim replay {path}\n    weave sim shrink {path}\n" in text
        assert f"    weave sim timeline {path} --html {tmp_path / 'i2-3.html'}" in text


def test_number_of_saved_and_printed_failures_is_capped(tmp_path: Path) -> None:
    log = RecordingWatcher()
    count = FAILURES_SHOWN_MAX + 5
    campaign = explore(range(count), engine=FakeEngine(failing=range(count)), folder=tmp_path, watcher=log)
    assert len(list(tmp_path.iterdir())) == len(log.texts) == FAILURES_SHOWN_MAX
    assert len(campaign.failures) == count
    assert "and 5 more seeds failed" in str(campaign)


def test_seed_whose_worker_died_is_reported_as_lost_and_rerun_on_resume(tmp_path: Path) -> None:
    log = RecordingWatcher()
    path = tmp_path / "c.jsonl"
    ledger = Ledger(path, profile="all", is_resumed=False)
    campaign = explore(range(4), engine=FakeEngine(lost=[1]), ledger=ledger, watcher=log)
    ledger.close()
    assert not campaign.is_clean
    assert log.texts == ["seed 1 has no result, because its worker died: SIGKILL"]
    assert "LOST: seed 1: its worker died: SIGKILL" in str(campaign)
    engine = FakeEngine()
    ledger = Ledger(path, profile="all", is_resumed=True)
    assert explore(range(4), engine=engine, ledger=ledger).is_clean
    ledger.close()
    assert engine.requested == [1]


def test_interrupted_campaign_resumes_with_the_remaining_seeds(tmp_path: Path) -> None:
    path = tmp_path / "c.jsonl"
    first = Ledger(path, profile="all", is_resumed=False)
    campaign = explore(range(10), engine=FakeEngine(failing=[2], interrupted_at=6), ledger=first)
    first.close()
    assert campaign.is_interrupted
    assert campaign.tally.seeds == 6
    engine, log = FakeEngine(), RecordingWatcher()
    second = Ledger(path, profile="all", is_resumed=True)
    campaign = explore(range(12), engine=engine, ledger=second, watcher=log)
    second.close()
    assert engine.requested == list(range(6, 12))
    assert log.steps == list(range(6, 13))
    assert campaign.tally.seeds == 12
    assert [failure.result.seed for failure in campaign.failures] == [2]
    assert "    weave sim record i2-2.json 2" in str(campaign), "the scenario of a resumed failure is not available"
    assert log.texts == [], "resumed failures are not printed again"


def test_saved_results_outside_the_requested_seed_range_are_ignored(tmp_path: Path) -> None:
    path = tmp_path / "c.jsonl"
    ledger = Ledger(path, profile="all", is_resumed=False)
    explore(range(10), engine=FakeEngine(failing=[9]), ledger=ledger)
    ledger.close()
    ledger = Ledger(path, profile="all", is_resumed=True)
    assert explore(range(5), engine=FakeEngine(), ledger=ledger).is_clean
    ledger.close()


def results(campaign: Campaign, saved: list[Result]) -> list[Result]:
    assert campaign.is_clean
    return sorted((replace(result, cpu_ms=0) for result in saved), key=lambda result: result.seed)


@pytest.mark.parametrize("jobs", [0, 2])
def test_in_process_and_worker_runs_give_the_same_results(tmp_path: Path, jobs: int) -> None:
    ledger = Ledger(tmp_path / "c.jsonl", profile="all", is_resumed=False)
    campaign = explore(range(2), jobs=jobs, ledger=ledger)
    ledger.close()
    reloaded = Ledger(tmp_path / "c.jsonl", profile="all", is_resumed=True)
    reloaded.close()
    expected = [replace(find(seed, "all").result, cpu_ms=0) for seed in range(2)]
    assert results(campaign, list(reloaded.done.values())) == expected
