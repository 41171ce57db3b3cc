"""Runs a campaign: one simulation for each of many random seeds, with their results, coverage and failures.

    campaign = explore(range(300))           # one worker process per CPU
    print(campaign)                          # failures, and coverage marks that were never reached

An engine determines where seeds run: in this process (required when a test injects a bug by monkey-patching), in local
worker processes, or on a Dask cluster. The results are identical, because each run is a function of its seed.
"""

import os
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from html import escape
from pathlib import Path
from typing import Protocol

from sim.explore.coverage import Tally
from sim.explore.local_workers import Workers
from sim.explore.results import Finding, Ledger, Lost, Result, find
from sim.run import PROFILES as PROFILES
from sim.run import run_seed as run_seed
from sim.scenario_file import dump, load

FAILURES_SHOWN_MAX = 20
"""Number of failures whose scenarios are written and printed. The results file lists all of them."""


Running = Generator[Finding | Lost]
"""A stream of results. Closing it cancels the seeds that are still running."""


class Engine(Protocol):
    """Runs seeds, locally or remotely."""

    def run(self, seeds: Iterable[int]) -> Running:
        """Yield the result of each seed, in any order."""


class Watcher(Protocol):
    """Receives the progress of a campaign."""

    def begin(self, tally: Tally) -> None:
        """The campaign starts. `tally` contains the resumed results."""

    def step(self, tally: Tally) -> None:
        """A seed has finished."""

    def say(self, text: str) -> None:
        """Show a message immediately."""

    def end(self, tally: Tally) -> None:
        """The campaign has finished."""


class InProcess:
    """An engine that runs seeds in this process."""

    def __init__(self, profile: str = "all") -> None:
        self._profile = profile

    def run(self, seeds: Iterable[int]) -> Running:
        """Run seeds sequentially."""
        for seed in seeds:
            yield find(seed, self._profile)


@dataclass(frozen=True, slots=True)
class Failure:
    """A seed that failed."""

    result: Result
    path: Path | None
    """The scenario file; None if no directory was given, or too many seeds failed."""


@dataclass
class Campaign:
    """The results of many seeds. `str` returns a readable report."""

    total: int
    """Number of requested seeds."""
    tally: Tally = field(default_factory=Tally)
    failures: list[Failure] = field(default_factory=list)
    """In order of discovery."""
    lost: list[Lost] = field(default_factory=list)
    """Seeds whose workers died."""
    is_interrupted: bool = False
    """Whether Ctrl-C stopped the campaign."""

    @property
    def is_clean(self) -> bool:
        """Return whether all seeds ran and none failed."""
        return self.tally.seeds == self.total and not self.failures

    def __str__(self) -> str:
        return "\n".join(self._lines())

    def _repr_html_(self) -> str:
        """Return the HTML that notebooks display."""
        return f"<pre>{escape(str(self))}</pre>"

    def _lines(self) -> Iterator[str]:
        tally = self.tally
        yield (
            f"{tally.seeds:,} of {self.total:,} seeds run, {tally.failed} failed, {len(self.lost)} lost; "
            f"{tally.virtual_ms / 1000:,.0f} virtual seconds in {tally.cpu_ms / 1000:,.0f} CPU seconds "
            f"({tally.speed:,.0f} times real time)"
        )
        yield from tally.lines()
        for lost in self.lost:
            yield f"LOST: seed {lost.seed}: its worker died: {lost.why}"
        for failure in self.failures[:FAILURES_SHOWN_MAX]:
            yield from failure_lines(failure)
        if len(self.failures) > FAILURES_SHOWN_MAX:
            yield f"and {len(self.failures) - FAILURES_SHOWN_MAX} more seeds failed"


def explore(
    seeds: Sequence[int],
    *,
    jobs: int | None = None,
    profile: str = "all",
    engine: Engine | None = None,
    ledger: Ledger | None = None,
    folder: Path | None = None,
    watcher: Watcher | None = None,
) -> Campaign:
    """Run seeds, skipping those whose results are already in `ledger`.

    `jobs` is the number of worker processes: one per CPU by default, and 0 to run in this process. `engine` overrides
    it. Scenarios of failing seeds are written to the directory `folder`, if given. Ctrl-C returns the results so far.
    Raises: EngineError, LedgerError.
    """
    if engine is None:
        engine = InProcess(profile) if jobs == 0 else Workers(jobs or os.cpu_count() or 1, profile)
    campaign = Campaign(len(seeds))
    before = {} if ledger is None else ledger.done
    try:
        for seed in seeds:
            if seed in before:
                _add_outcome(campaign, Finding(before[seed], ""), None, None)
        if watcher is not None:
            watcher.begin(campaign.tally)
        with closing(engine.run(seed for seed in seeds if seed not in before)) as running:
            for outcome in running:
                if isinstance(outcome, Finding) and ledger is not None:
                    ledger.add(outcome.result)
                _add_outcome(campaign, outcome, folder, watcher)
    except KeyboardInterrupt:
        campaign.is_interrupted = True
    if watcher is not None:
        watcher.end(campaign.tally)
    return campaign


def failure_lines(failure: Failure) -> Iterator[str]:
    """Describe a failure, with the commands to investigate it."""
    result = failure.result
    yield f"FAILED: seed {result.seed}: {result.headline}"
    path = failure.path
    if path is None:
        option = "" if result.profile == "all" else f" --profile {result.profile}"
        yield f"    weave sim record {file_name(result)} {result.seed}{option}"
        return
    yield f"    weave sim replay {path}"
    yield f"    weave sim shrink {path}"
    yield f"    weave sim timeline {path} --html {path.with_suffix('.html')}"


def file_name(result: Result) -> str:
    """Return the name of a seed's scenario file, such as `i2-8123.json`."""
    profile = "" if result.profile == "all" else f"{result.profile}-"
    return f"{(result.invariant or 'seed').lower()}-{profile}{result.seed}.json"


def _add_outcome(campaign: Campaign, outcome: Finding | Lost, directory: Path | None, watcher: Watcher | None) -> None:
    """Add a seed's outcome to the campaign. Failures from a resumed file are not reported again."""
    if isinstance(outcome, Lost):
        campaign.lost.append(outcome)
        if watcher is not None:
            watcher.say(f"seed {outcome.seed} has no result, because its worker died: {outcome.why}")
        return
    campaign.tally.add(outcome.result)
    if outcome.result.violation:
        _add_failure(campaign, outcome, directory, watcher)
    if watcher is not None:
        watcher.step(campaign.tally)


def _add_failure(campaign: Campaign, outcome: Finding, directory: Path | None, watcher: Watcher | None) -> None:
    """Write the scenario of a failed seed, and report it."""
    result = outcome.result
    path = None
    if directory is not None and outcome.scenario and len(campaign.failures) < FAILURES_SHOWN_MAX:
        path = directory / file_name(result)
        title = f"Seed {result.seed}: {result.headline}"
        path.write_text(dump(replace(load(outcome.scenario), title=title)), "utf-8", errors="backslashreplace")
    failure = Failure(result, path)
    campaign.failures.append(failure)
    if watcher is not None and outcome.scenario and len(campaign.failures) <= FAILURES_SHOWN_MAX:
        watcher.say("\n".join(failure_lines(failure)))
