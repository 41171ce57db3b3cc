"""Tests whether one mutant (a deliberately injected bug) is detected.

A mutant is caught only if its test or scenario passes without it, and fails with it in the way that its entry expects.
Any other exception, an undefined name or a timeout shows that the mutant is outdated, not that the tests are good.
"""

import json
import subprocess
import sys
from dataclasses import asdict, dataclass, replace

from tests.mutants.mutant import ROOT, Mutant, Outdated, changed
from tests.mutants.worker import Job, Outcome, kind_of

OUTPUT_SHOWN = 2000


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of testing a mutant."""

    is_caught: bool
    text: str
    """The failure that caught it, or why it is not caught."""
    scenario: str = ""
    """The new scenario, if a search has found one."""


def attempt(mutant: Mutant, seeds: int = 0) -> Verdict:
    """Run a mutant's test or scenario. If the scenario does not catch it, search that many seeds for another."""
    try:
        sources = _sources_of(mutant)
        if mutant.test:
            return _judge(mutant, Job(sources, test=mutant.test))
        verdict = Verdict(False, "it has no scenario")
        if mutant.scenario_file.exists():
            verdict = _judge(mutant, Job(sources, scenario=mutant.scenario_file.read_text("utf-8")))
        return verdict if verdict.is_caught or not seeds else _search(mutant, sources, seeds)
    except Outdated as error:
        return Verdict(False, str(error))


def _sources_of(mutant: Mutant) -> dict[str, str]:
    """Return the mutated files. Raises: Outdated, also for an undefined name, whose error the product might handle."""
    sources = {str((ROOT / path).resolve()): text for path, text in changed(mutant)}
    for path, text in sources.items():
        _run_module(text, "ruff", "check", "--select=F821", "--output-format=concise", f"--stdin-filename={path}")
    return sources


def _judge(mutant: Mutant, job: Job) -> Verdict:
    failure = _run(job).failure
    if kind_of(failure) not in mutant.by:
        return _missed(mutant, failure)
    if unmutated := _run(replace(job, sources={})).failure:
        return Verdict(False, f"the run also fails without the mutant: {unmutated}")
    return Verdict(True, failure)


def _search(mutant: Mutant, sources: dict[str, str], seeds: int) -> Verdict:
    first = 0
    while True:
        outcome = _run(Job(sources, profile=mutant.profile, seeds=tuple(range(first, seeds)), by=mutant.by))
        if not outcome.scenario:
            return _missed(mutant, outcome.failure)
        verdict = _judge(mutant, Job(sources, scenario=outcome.scenario))
        if verdict.is_caught:
            return replace(verdict, scenario=outcome.scenario)
        first = outcome.seed + 1


def _missed(mutant: Mutant, failure: str) -> Verdict:
    if failure:
        return Verdict(False, f"its entry expects {' or '.join(mutant.by)}, but the failure is {failure}")
    return Verdict(False, f"it survives: {mutant.mistake}")


def _run(job: Job) -> Outcome:
    output = _run_module(json.dumps(asdict(job)), "tests.mutants.worker")
    return Outcome(**json.loads(output.splitlines()[-1]))


def _run_module(stdin: str, module: str, *args: str) -> str:
    """Run a Python module in a subprocess, and return its output. Raises: Outdated."""
    result = subprocess.run(
        (sys.executable, "-m", module, *args), cwd=ROOT, input=stdin, capture_output=True, text=True
    )
    if result.returncode:
        output = (result.stdout + result.stderr)[-OUTPUT_SHOWN:]
        raise Outdated(f"{module} exited with status {result.returncode}:\n{output}")
    return result.stdout
