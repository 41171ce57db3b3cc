"""`make chaos`: random Docker commands and faults on real hosts, on fresh seeds for a fixed time or number of seeds.

The first seed is random and printed. The logs of each failing seed are kept in `build/chaos`.
"""

import argparse
import secrets
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Collection, Sequence
from itertools import count
from pathlib import Path

import pytest

from tests.chaos.faults import FAULTS
from tests.chaos.plan import FEATURES, choose
from tests.chaos.run import play
from tests.docker.versions.both_dockers import DOCKERS
from tests.support import other_docker
from tests.support.privileges import why_unprivileged

FIRST_SEEDS = range(1_000, 1_000_000_000)
"""Above the seeds of the test suite."""


def main(argv: Sequence[str]) -> int:
    """Run seeds one at a time; return 1 if one failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--minutes", type=float, default=20, help="start no seed after this time (20)")
    parser.add_argument("--seeds", type=int, help="run this many seeds, however long it takes")
    parser.add_argument("--first-seed", type=int, default=secrets.choice(FIRST_SEEDS), help="(random)")
    parser.add_argument("--rounds", type=int, default=8, help="faults per seed (8)")
    parser.add_argument("--docker", choices=DOCKERS, help="(installed for even seeds, newest for odd ones)")
    parser.add_argument("--features", type=_list_of(FEATURES), default=(), help=f"only these: {', '.join(FEATURES)}")
    parser.add_argument("--faults", type=_list_of(FAULTS), default=(), help=f"these in turn: {', '.join(FAULTS)}")
    parser.add_argument("--out", type=Path, default=Path("build/chaos"), help="directory for the logs of failures")
    args = parser.parse_args(argv)
    if not args.minutes > 0 or args.rounds < 1 or not (args.seeds is None or args.seeds > 0):
        parser.error("--minutes, --seeds and --rounds must be positive")
    if reason := why_unprivileged():
        parser.error(reason)
    other_docker.put_on_path()
    # The hosts must also be removed if the run is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    deadline, failed = time.monotonic() + args.minutes * 60, []
    for seed in range(args.first_seed, args.first_seed + args.seeds) if args.seeds else count(args.first_seed):
        if not _passes(seed, args):
            failed.append(str(seed))
        if not args.seeds and time.monotonic() > deadline:
            break
    print(f"chaos: FAILED: seeds {', '.join(failed)}" if failed else "chaos: all seeds passed")
    return 1 if failed else 0


def _passes(seed: int, args: argparse.Namespace) -> bool:
    docker, started = args.docker or DOCKERS[seed % len(DOCKERS)], time.monotonic()
    print(f"chaos: seed {seed}, {docker} Docker", flush=True)
    with tempfile.TemporaryDirectory(prefix="weavenet-chaos-") as directory:
        try:
            play(choose(seed, args.rounds, args.features, args.faults), docker, Path(directory))
        except pytest.skip.Exception as reason:
            sys.exit(f"chaos: cannot run: {reason}")
        except Exception as error:
            print(error if isinstance(error, AssertionError) else traceback.format_exc())
            logs = shutil.copytree(directory, args.out / f"{seed}-{docker}", dirs_exist_ok=True)
            command = f"make chaos FIRST_SEED={seed} SEEDS=1 ROUNDS={args.rounds} DOCKER={docker}"
            forced = (("FEATURES", args.features), ("FAULTS", args.faults))
            command += "".join(f" {variable}={','.join(names)}" for variable, names in forced if names)
            print(f"chaos: seed {seed} FAILED; its logs are in {logs}; to repeat it, run: {command}", flush=True)
            return False
    print(f"chaos: seed {seed} passed in {time.monotonic() - started:.0f} s", flush=True)
    return True


def _list_of(choices: Collection[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        if unknown := [name for name in text.split(",") if name not in choices]:
            raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(choices)}")
        return text.split(",")

    return parse


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
