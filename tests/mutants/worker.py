"""The subprocess of `trial.py`: runs a test, a scenario or a search for one, with some source files replaced.

It reads a `Job` from standard input, and prints an `Outcome` as its last line, both as JSON. The files are replaced
while they are imported, so the working tree never changes, and this module must not import the product before that.
"""

import gc
import json
import re
import resource
import signal
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

# Nothing of the product may load before the mutant has replaced its source.
lazy import pytest

lazy from sim.run import play, run_seed
lazy from sim.scenario import Scenario
lazy from sim.scenario_file import dump, load
lazy from sim.shrink_liveness import shrink_failure, violation_of

RUN_CPU_MAX_S = 120.0
"""Ends infinite loops, by killing the process with SIGPROF. The longest seeds take over ten seconds."""
MEMORY_MAX = 4 << 30
"""In bytes. A mutant that allocates without bound must not exhaust the machine's memory."""
SHRINK_RUNS_MAX = 150
"""Enough to remove most steps. Further runs mostly tighten the timing, which makes a scenario fragile."""
SIMULATED_CRASH = re.compile(r"crash: Traceback.*?\n(\w.*)", re.DOTALL)
"""The simulator reports an exception as a violation. The first line without indentation names the exception."""


@dataclass(frozen=True, slots=True)
class Job:
    """What to run: the test, or else the scenario, or else a search."""

    sources: dict[str, str]
    """The text of each replaced file, by absolute path."""
    test: str = ""
    scenario: str = ""
    profile: str = ""
    seeds: Sequence[int] = ()
    by: Sequence[str] = ()
    """The search ends at the first seed with one of these failures."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a job."""

    failure: str = ""
    """`KIND: details`, where the kind is an invariant or an exception; empty if nothing failed."""
    scenario: str = ""
    """The shrunk scenario that a search found."""
    seed: int = -1


def main(job: Job) -> Outcome:
    """Run a job."""
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
    gc.set_threshold(50_000)
    _replace_sources(job.sources)
    _limit_next_run()
    if job.test:
        return Outcome(_run_test(job.test))
    return Outcome(_replay(job.scenario)) if job.scenario else _search(job)


def kind_of(failure: str) -> str:
    """Return the name of the invariant or exception. A network that never converges (I8) may name a more exact one."""
    return re.sub(r"^I8: (?=I\d+:)", "", failure).partition(":")[0].strip()


def _cause_of(failure: str) -> str:
    """Return the exception behind a crash in the simulator, also if an assertion quotes it; otherwise the failure."""
    crash = SIMULATED_CRASH.search(failure.replace("\\n", "\n"))
    return crash[1] if crash else failure


def _limit_next_run() -> None:
    signal.setitimer(signal.ITIMER_PROF, RUN_CPU_MAX_S)


def _replace_sources(sources: dict[str, str]) -> None:
    original = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        text = sources.get(str(Path(loader.path).resolve()))
        return original(loader, name) if text is None else loader.source_to_code(text, loader.path)

    SourceFileLoader.get_code = get_code


def _run_test(node_id: str) -> str:
    """Return the first failure of a test. Exit if it is missing or skipped, or if its setup fails."""
    calls: list[pytest.CallInfo[None]] = []

    class Recorder:
        def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
            if call.when == "call":
                calls.append(call)

    # At a lower verbosity, pytest truncates the values in an assertion, and with them a quoted crash.
    pytest.main([node_id, "--exitfirst", "-vvv", "--tb=short", "-p", "no:cacheprovider"], [Recorder()])
    if not calls:
        sys.exit(f"{node_id} did not run")
    return next((_cause_of(f"{call.excinfo.typename}: {call.excinfo.value}") for call in calls if call.excinfo), "")


def _replay(scenario: str) -> str:
    return _cause_of(play(load(scenario)).violation)


def _search(job: Job) -> Outcome:
    """Return the first seed with an expected failure, and its shrunk scenario; otherwise the last other failure."""

    def judge(scenario: Scenario, settle_us: int | None) -> str:
        _limit_next_run()
        return violation_of(scenario, settle_us)

    failure = ""
    for seed in job.seeds:
        _limit_next_run()
        report = run_seed(seed, profile=job.profile)
        failure = _cause_of(report.violation) or failure
        if kind_of(failure) in job.by:
            shrunk = shrink_failure(report.scenario, judge, runs_max=SHRINK_RUNS_MAX)
            return Outcome(_cause_of(shrunk.violation), dump(shrunk.scenario), seed)
    return Outcome(failure)


if __name__ == "__main__":
    print("\n" + json.dumps(asdict(main(Job(**json.load(sys.stdin))))))
