"""Tests the local worker processes that run seeds: results are collected; a dead worker is reported and replaced."""

import os
import signal
import sys
from textwrap import dedent

import pytest

from sim.explore.local_workers import EngineError, Workers
from sim.explore.results import Finding, Lost, Result


def fake_worker(body: str) -> tuple[str, ...]:
    """Return the command of a fake worker that runs `body` for each seed, and then returns a result immediately."""
    program = """
    import json, os, signal, sys
    def answer(seed):
        result = dict(seed=seed, profile="all", code="", hosts=1, proof="", virtual_ms=1, cpu_ms=1, events=1)
        result.update(converged_ms=1, violation="", marks={}, actions={}, outcomes={})
        print(json.dumps(dict(result=result, scenario="")), flush=True)
    print("ready", flush=True)
    for line in sys.stdin:
        seed = int(line)
        BODY
        answer(seed)
    """
    return (sys.executable, "-c", dedent(program).replace("BODY", body))


def split(outcomes: list[Finding | Lost]) -> tuple[list[int], list[Lost]]:
    """Return the seeds that have a result, sorted, and those that were lost."""
    results = [outcome.result.seed for outcome in outcomes if isinstance(outcome, Finding)]
    return sorted(results), [outcome for outcome in outcomes if isinstance(outcome, Lost)]


@pytest.mark.parametrize("jobs", [1, 3, 50])
def test_every_seed_is_run_once(jobs: int) -> None:
    engine = Workers(jobs, "all", fake_worker("pass"))
    assert split(list(engine.run(range(10)))) == (list(range(10)), [])
    assert engine.pids == (), "all workers have exited"


def test_no_worker_is_started_for_an_empty_seed_range() -> None:
    assert list(Workers(2, "all", ("/does/not/exist",)).run(())) == []


def test_killed_worker_is_reported_with_its_seed_and_other_seeds_complete() -> None:
    body = "seed in (3, 9) and os.kill(os.getpid(), signal.SIGKILL)"
    results, lost = split(list(Workers(2, "all", fake_worker(body)).run(range(10))))
    assert results == [0, 1, 2, 4, 5, 6, 7, 8]
    assert sorted(outcome.seed for outcome in lost) == [3, 9]
    assert {outcome.why for outcome in lost} == {"SIGKILL: killed, or out of memory"}


def test_exit_status_and_stderr_of_a_failed_worker_are_reported() -> None:
    body = "if seed == 1: sys.exit('no more memory')"
    results, lost = split(list(Workers(1, "all", fake_worker(body)).run(range(3))))
    assert results == [0, 2]
    assert lost == [Lost(1, "exit status 1: no more memory")]


def test_workers_that_cannot_start_abort_the_campaign() -> None:
    engine = Workers(2, "all", (sys.executable, "-c", "raise SystemExit('no such module')"))
    with pytest.raises(EngineError, match=r"cannot start workers: .* exit status 1: no such module"):
        list(engine.run(range(1_000)))
    assert engine.pids == ()


def test_closing_the_result_iterator_terminates_all_workers() -> None:
    engine = Workers(2, "all", fake_worker("pass"))
    running = engine.run(range(1_000_000))
    next(running)
    pids = engine.pids
    assert len(pids) == 2
    running.close()
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.nightly("slow tests of the simulator's tools")
def test_killing_a_real_worker_loses_only_one_seed() -> None:
    engine, seeds = Workers(2, "all"), (3, 2, 8, 10, 4)
    running = engine.run(seeds)
    outcomes = [next(running)]
    os.kill(engine.pids[0], signal.SIGKILL)
    outcomes.extend(running)
    results, lost = split(outcomes)
    assert len(lost) == 1
    assert sorted([*results, lost[0].seed]) == sorted(seeds)
    assert all(
        isinstance(outcome.result, Result) and outcome.result.proof
        for outcome in outcomes
        if isinstance(outcome, Finding)
    )
