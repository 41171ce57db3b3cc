"""`make mutants`: checks that the simulator detects deliberately injected bugs (mutants).

    python -m tests.mutants [--only NAME]... [--seeds MAX] [--jobs N]

Each mutant is applied to a copy of the code, which is then simulated with one random seed after another. The output
shows the first seed that failed, and the violated invariant. The exit status is 1 if a mutant goes undetected
unexpectedly, or if a mutant that is listed as undetectable is detected.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.mutants.mutant import Mutant, Outdated, mutants
from tests.mutants.trial import Broken, Control, Verdict, attempt

VIOLATION_SHOWN = 70
FEW = 1000
"""Most mutants should be detected within this many seeds."""


def main(arguments: list[str]) -> int:
    """Test the mutants and print a table. Return the exit status."""
    options = _parser().parse_args(arguments)
    try:
        chosen = _chosen(mutants(), options.only)
        verdicts = list(_shown(_verdicts(chosen, options.jobs, options.seeds)))
    except (Outdated, Broken) as error:
        print(f"mutants: {error}", file=sys.stderr)
        return 1
    print(_summary(verdicts))
    return 0 if all(verdict.is_as_listed for verdict in verdicts) else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutants", description="Test the simulator with injected bugs."
    )
    parser.add_argument("--only", metavar="NAME", action="append", default=[], help="try this mutant; may be repeated")
    parser.add_argument("--seeds", metavar="MAX", type=int, help="seeds per mutant, overriding its own limit")
    parser.add_argument("--jobs", metavar="N", type=int, default=1, help="number of mutants to test in parallel")
    return parser


def _chosen(every: tuple[Mutant, ...], names: list[str]) -> tuple[Mutant, ...]:
    """Return the named mutants, or all if no names are given. Raises: Outdated."""
    unknown = [name for name in names if all(mutant.name != name for mutant in every)]
    if unknown:
        raise Outdated(f"no mutant is called {', '.join(unknown)}; there are: {', '.join(item.name for item in every)}")
    return tuple(mutant for mutant in every if mutant.name in names) if names else every


def _verdicts(chosen: tuple[Mutant, ...], jobs: int, seeds_max: int | None) -> Iterator[Verdict]:
    """Yield the verdict of each mutant, in order, as soon as it is available."""
    with TemporaryDirectory() as directory, ThreadPoolExecutor(jobs) as pool:
        control = Control(Path(directory))
        yield from pool.map(lambda mutant: attempt(mutant, control, seeds_max), chosen)


def _shown(verdicts: Iterable[Verdict]) -> Iterator[Verdict]:
    """Print each verdict as a table row, and yield it."""
    print(f"{'mutant':36} {'profile':9} {'seed':>5} {'seeds':>6} {'CPU s':>7}  violation", flush=True)
    for verdict in verdicts:
        mutant = verdict.mutant
        seed = str(verdict.seed) if verdict.violation else "-"
        row = f"{mutant.name:36} {mutant.profile:9} {seed:>5} {verdict.count:6} {verdict.cpu_s:7.1f}"
        print(f"{row}  {_found(verdict)}", flush=True)
        yield verdict


def _found(verdict: Verdict) -> str:
    mutant = verdict.mutant
    if not verdict.violation:
        return f"survives: {mutant.survives}" if mutant.survives else f"SURVIVES: {mutant.mistake}"
    lines = verdict.violation.splitlines()
    # The last line of a traceback names the exception.
    text = f"crash: {lines[-1]}" if verdict.kind == "crash" else lines[0]
    text = text if len(text) <= VIOLATION_SHOWN else text[:VIOLATION_SHOWN] + "…"
    if mutant.survives:
        return f"{text} (its entry says that it survives)"
    return text if verdict.kind in mutant.by else f"{text} (its entry expects {', '.join(mutant.by)})"


def _summary(verdicts: list[Verdict]) -> str:
    caught = [verdict for verdict in verdicts if verdict.violation]
    soon = sum(verdict.seed < FEW for verdict in caught)
    known = sum(bool(verdict.mutant.survives) for verdict in verdicts if not verdict.violation)
    survivors = len(verdicts) - len(caught) - known
    cpu_s = sum(verdict.cpu_s for verdict in verdicts)
    return (
        f"{len(verdicts)} mutants in {cpu_s:.0f} CPU seconds: {len(caught)} caught, {soon} of them within {FEW} seeds; "
        f"{survivors} survived unexpectedly, {known} as explained"
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
