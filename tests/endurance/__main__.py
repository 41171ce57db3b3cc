"""`make endurance`: runs three real hosts under steady use, and fails if anything breaks or grows with age."""

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.endurance.run import MINUTES_MIN, endure
from tests.support import other_docker
from tests.support.privileges import why_unprivileged


def main(argv: Sequence[str]) -> int:
    """Run once; return 1 if a check failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.endurance", description=__doc__)
    parser.add_argument("--minutes", type=float, default=20, help="the duration of the load (20)")
    parser.add_argument("--encrypted", choices=("yes", "no"), default="yes", help="(yes)")
    parser.add_argument("--weave", type=Path, default=Path(sys.executable).with_name("weave"), help="(this checkout's)")
    parser.add_argument("--out", type=Path, default=Path("build/endurance"), help="directory for the chart and logs")
    args = parser.parse_args(argv)
    if not args.minutes >= MINUTES_MIN:
        parser.error(f"--minutes must be at least {MINUTES_MIN}, because a shorter run has too few samples")
    if reason := why_unprivileged():
        parser.error(reason)
    other_docker.put_on_path()
    # The hosts must also be removed if the run is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    is_encrypted = args.encrypted == "yes"
    out = args.out / ("encrypted" if is_encrypted else "unencrypted")
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="weavenet-endurance-") as name:
        directory = Path(name)
        try:
            problems = endure(
                args.weave.absolute(), args.minutes, directory, out / "chart.svg", is_encrypted=is_encrypted
            )
        except pytest.skip.Exception as reason:
            sys.exit(f"endurance: cannot run: {reason}")
        finally:
            for log in directory.glob("*/*.log"):
                shutil.copyfile(log, out / f"{log.parent.name}-{log.name}")
    print(*problems, f"endurance: {'FAILED' if problems else 'passed'}; the chart and the logs are in {out}", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
