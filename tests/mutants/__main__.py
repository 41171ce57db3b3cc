"""`make mutants`: checks that the simulator and the tests detect deliberately injected bugs (mutants).

    python -m tests.mutants [--only NAME]... [--search SEEDS] [--jobs N]

Each mutant runs against its stored scenario or its named test. The exit status is 1 unless all of them are caught.
"""

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.mutants.mutant import Mutant, Outdated, mutants
from tests.mutants.trial import Verdict, attempt

FAILURE_SHOWN = 70


def main(arguments: list[str]) -> int:
    """Test the mutants and print a table. Return the exit status."""
    options = _parser().parse_args(arguments)
    try:
        chosen = _chosen(mutants(), options.only)
    except Outdated as error:
        print(f"mutants: {error}", file=sys.stderr)
        return 1
    missed = []
    with ThreadPoolExecutor(options.jobs) as pool:
        for mutant, verdict in zip(chosen, pool.map(partial(attempt, seeds=options.search), chosen), strict=True):
            print(_row(mutant, verdict), flush=True)
            if verdict.scenario:
                mutant.scenario_file.write_text(verdict.scenario, "utf-8")
                print(f"  saved {mutant.scenario_file}")
            if not verdict.is_caught:
                missed.append(mutant)
    print(_summary(chosen, missed))
    return 1 if missed else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description="Test the tests with injected bugs.")
    parser.add_argument("--only", metavar="NAME", action="append", default=[], help="try this mutant; may be repeated")
    parser.add_argument(
        "--search", metavar="SEEDS", type=int, default=0, help="try this many seeds where no scenario catches a mutant"
    )
    parser.add_argument("--jobs", metavar="N", type=int, default=1, help="number of mutants to test in parallel")
    return parser


def _chosen(every: tuple[Mutant, ...], names: list[str]) -> tuple[Mutant, ...]:
    """Return the named mutants, or all if no names are given. Raises: Outdated."""
    unknown = [name for name in names if all(mutant.name != name for mutant in every)]
    if unknown:
        raise Outdated(f"no mutant is called {', '.join(unknown)}; there are: {', '.join(item.name for item in every)}")
    return tuple(mutant for mutant in every if mutant.name in names) if names else every


def _row(mutant: Mutant, verdict: Verdict) -> str:
    text = verdict.text.splitlines()[0][:FAILURE_SHOWN] if verdict.is_caught else f"NOT CAUGHT: {verdict.text}"
    return f"{mutant.name:40} {'test' if mutant.test else 'scenario':8} {text}"


def _summary(chosen: tuple[Mutant, ...], missed: list[Mutant]) -> str:
    by_test = sum(bool(mutant.test) for mutant in chosen if mutant not in missed)
    by_scenario = len(chosen) - len(missed) - by_test
    text = f"{len(chosen)} mutants: {by_scenario} caught by a scenario, {by_test} by a test, {len(missed)} not caught"
    if names := " ".join(mutant.name for mutant in missed if not mutant.test):
        text += f"\nTo search for new scenarios, run: make mutants SEARCH=200 ONLY='{names}'"
    return text


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
