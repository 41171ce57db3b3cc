"""`make twin`: plays stories on weavenet and on plain bridges, on fresh seeds for a fixed time or number of seeds.

The first seed is random and printed. The shrunk story of each difference is written to `build/twin`.
"""

import argparse
import secrets
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from tests.plain_switch import story_file
from tests.plain_switch.eras import STORIES_PER_ROUND
from tests.plain_switch.generate import DIMENSIONS, generate
from tests.plain_switch.search import Finding, Search
from tests.support import namespace_machine
from tests.support.privileges import why_unprivileged

FIRST_SEEDS = range(10_000 * STORIES_PER_ROUND, 1_000_000_000, STORIES_PER_ROUND)
"""Above the seeds of the test suite. Each begins a round, so that even a short run has the default settings."""
PROGRESS_INTERVAL_S = 60


def main(argv: Sequence[str]) -> int:
    """Return 1 if weavenet differs from the twin."""
    args = _parse(argv)
    # The hosts' files must also be removed if the run is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    namespace_machine.remove_leftovers()
    args.out.mkdir(parents=True, exist_ok=True)
    with Search(args.weave, args.out / f"logs-{args.first_seed}") as search:
        return _replay(search, args.story) if args.story else _explore(search, args)


def _parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.plain_switch", description=__doc__)
    parser.add_argument("--minutes", type=float, default=5, help="start no story after this time (5)")
    parser.add_argument("--seeds", type=int, help="play this many stories, however long it takes")
    parser.add_argument("--first-seed", type=int, default=secrets.choice(FIRST_SEEDS), help="(random)")
    parser.add_argument("--differences", type=int, default=1, help="stop after this many (1)")
    parser.add_argument("--mute", type=_dimensions, default=(), help=f"leave out some of: {', '.join(DIMENSIONS)}")
    parser.add_argument("--story", type=Path, help="replay this file, and print every step")
    parser.add_argument("--weave", type=_program, default=Path(sys.executable).with_name("weave"), help="(this one)")
    parser.add_argument("--out", type=Path, default=Path("build/twin"), help="directory for the stories that differ")
    args = parser.parse_args(argv)
    if (
        not args.minutes > 0
        or args.differences < 1
        or args.first_seed < 0
        or not (args.seeds is None or args.seeds > 0)
    ):
        parser.error("--minutes, --seeds and --differences must be positive, and --first-seed not negative")
    if reason := why_unprivileged():
        parser.error(reason)
    return args


def _explore(search: Search, args: argparse.Namespace) -> int:
    print(f"twin: starting at seed {args.first_seed}", flush=True)
    start_s = reported_s = time.monotonic()
    played, failed, unconfirmed = 0, [], []
    for seed in range(args.first_seed, args.first_seed + args.seeds) if args.seeds else count(args.first_seed):
        try:
            finding = search.examine(generate(seed, args.mute))
        except Exception:
            print(f"twin: FAILED: seed {seed} could not be played; see the logs in {args.out}", flush=True)
            raise
        played += 1
        if finding is not None:
            _report(seed, finding, args)
            (failed if finding.is_confirmed else unconfirmed).append(str(seed))
        now_s = time.monotonic()
        if len(failed) == args.differences or (not args.seeds and now_s - start_s > args.minutes * 60):
            break
        if now_s - reported_s > PROGRESS_INTERVAL_S:
            reported_s = now_s
            print(f"twin: {played} stories so far", flush=True)
    print(f"twin: seeds {args.first_seed}:{args.first_seed + played} took {time.monotonic() - start_s:.0f} s")
    print(f"twin: {summary(played, failed, unconfirmed)}")
    return 1 if failed else 0


def summary(played: int, failed: Sequence[str], unconfirmed: Sequence[str]) -> str:
    """Return the last line of a run, given the seeds that have differed."""
    parts = [f"FAILED: seeds {', '.join(failed)}"] if failed else []
    if unconfirmed:
        parts.append(f"{len(unconfirmed)} differed once, but not on fresh hosts: seeds {', '.join(unconfirmed)}")
    if not parts:
        return f"all {played} stories passed"
    passed = played - len(failed) - len(unconfirmed)
    return "; ".join((*parts, f"{passed} of {played} stories passed"))


def _report(seed: int, finding: Finding, args: argparse.Namespace) -> None:
    text = story_file.dumps(finding.story)
    path = args.out / (f"{seed}.json" if finding.is_confirmed else f"{seed}-unconfirmed.json")
    path.write_text(text)
    if finding.is_confirmed:
        print(f"twin: seed {seed} DIFFERS in its last step:\n{text}{finding.difference}")
        print(f"twin: to repeat it, run: make twin STORY={path}", flush=True)
    else:
        print(f"twin: seed {seed} differed, but not in a careful play on fresh hosts; see {path}\n{finding.difference}")


def _replay(search: Search, path: Path) -> int:
    try:
        story = story_file.loads(path.read_text())
    except (OSError, ValueError) as error:
        sys.exit(f"twin: {path}: {error}")
    difference = search.replay(story, say=print)
    print(f"{difference}\ntwin: FAILED: {path} differs" if difference else f"twin: {path} passed")
    return 1 if difference else 0


def _dimensions(text: str) -> list[str]:
    if unknown := [name for name in text.split(",") if name not in DIMENSIONS]:
        raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(DIMENSIONS)}")
    return text.split(",")


def _program(text: str) -> Path:
    if not (path := shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text!r} is not a program")
    return Path(path).absolute()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
