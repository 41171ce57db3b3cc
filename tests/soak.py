"""`make soak`: runs every simulator profile, the migration and the Compose operator, on fresh seeds.

The profile `swarm` gets half of the time, the operator an eighth, and the others share the rest. The first seed is
random and printed, and the scenario of each failing seed is written to `build/soak`.
"""

import argparse
import math
import os
import secrets
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

from sim.expected.state import Violation
from sim.explore.campaign import Running, explore, failure_lines
from sim.explore.local_workers import Workers
from sim.generate import SWARM
from sim.migration import migrate
from sim.run import PROFILES
from tests.laws.compose_operator import keeps_promises

SEEDS_MAX = 1_000_000
"""Per profile; more than a week's worth on two cores."""
FIRST_SEEDS = range(1_000_000, 1_000_000_000)
"""Above the seeds of the test suite."""
INTERRUPTED = 130


@dataclass(frozen=True, slots=True)
class TimedWorkers:
    """An engine that stops starting seeds after some time."""

    profile: str
    seconds: float

    def run(self, seeds: Iterable[int]) -> Running:
        deadline = time.monotonic() + self.seconds
        # The first seed always runs, so that no profile passes without one.
        timely = takewhile(lambda pair: pair[0] == 0 or time.monotonic() < deadline, enumerate(seeds))
        return Workers(os.cpu_count() or 1, self.profile).run(seed for _, seed in timely)


def main(argv: Sequence[str]) -> int:
    """Run all profiles; return 1 if a seed failed or its worker died."""
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=20, help="total duration (20)")
    parser.add_argument("--seeds", type=int, help="run this many seeds of each profile, however long it takes")
    parser.add_argument("--first-seed", type=int, default=secrets.choice(FIRST_SEEDS), help="(random)")
    parser.add_argument("--out", type=Path, default=Path("build/soak"), help="directory for failing scenarios")
    args = parser.parse_args(argv)
    if not args.minutes > 0 or args.first_seed < 0 or not (args.seeds is None or 0 < args.seeds <= SEEDS_MAX):
        parser.error(f"--minutes must be positive, --seeds between 1 and {SEEDS_MAX}, and --first-seed not negative")
    args.out.mkdir(parents=True, exist_ok=True)
    seeds = range(args.first_seed, args.first_seed + (args.seeds or SEEDS_MAX))
    half = math.inf if args.seeds else args.minutes * 60 / 2
    # The migration takes the place of `swarm` in this count.
    seconds = half * 3 / 4 / len(PROFILES)
    print(f"soak: {len(PROFILES)} profiles, starting at seed {seeds.start}", flush=True)
    failed = []
    for profile in PROFILES:
        campaign = explore(seeds, engine=TimedWorkers(profile, half if profile == SWARM else seconds), folder=args.out)
        end = seeds.start + campaign.tally.seeds + len(campaign.lost)
        counts = f"{campaign.tally.seeds} run, {len(campaign.failures)} failed, {len(campaign.lost)} lost"
        lines = [f"--profile {profile} --seeds {seeds.start}:{end}: {counts}"]
        lines += [line for failure in campaign.failures for line in failure_lines(failure)]
        lines += [f"LOST: seed {lost.seed}: its worker died: {lost.why}" for lost in campaign.lost]
        print("\n".join(lines), flush=True)
        if campaign.is_interrupted:
            return INTERRUPTED
        if campaign.failures or campaign.lost:
            failed.append(profile)
    if not _migrations_pass(seeds, seconds):
        failed.append("migration")
    if not _histories_pass(seeds, half / 4):
        failed.append("operator")
    print(f"soak: FAILED: {', '.join(failed)}" if failed else "soak: all seeds passed")
    return 1 if failed else 0


def _migrations_pass(seeds: range, seconds: float) -> bool:
    """Simulate migrations from Weave Net. They have no scenario files, so a failure is repeated by its seed."""
    deadline, count = time.monotonic() + seconds, 0
    for seed in takewhile(lambda seed: seed == seeds.start or time.monotonic() < deadline, seeds):
        count += 1
        try:
            migrate(seed)
        except Violation as violation:
            print(f"migration: sim.migration.migrate({seed}) failed: {violation}", flush=True)
            return False
    print(f"migration, seeds {seeds.start}:{seeds.start + count}: {count} run, 0 failed", flush=True)
    return True


def _histories_pass(seeds: range, seconds: float) -> bool:
    """Play an operator of a Compose project, with late disks, boots and plain Compose."""
    deadline = time.monotonic() + seconds
    timely = takewhile(lambda seed: seed == seeds.start or time.monotonic() < deadline, seeds)
    kept = [keeps_promises(seed) for seed in timely]
    counts = f"{len(kept)} run, {kept.count(False)} failed"
    print(f"python -m tests.laws.compose_operator {seeds.start} {len(kept)}: {counts}", flush=True)
    return all(kept)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
