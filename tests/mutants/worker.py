"""The subprocess of `trial.py`: runs one simulation per random seed, and stops at the first that fails.

    worker.py PROFILE FIRST LAST    # seeds in [FIRST, LAST); PROFILE selects the workload and faults

The parent sets PYTHONPATH to the copy of the code under test, which may contain an injected bug (a mutant). The last
line of output is a JSON object with the last seed, the number of seeds, the violation if any, and the CPU time.
"""

from __future__ import annotations

import json
import resource
import signal
import sys
from types import FrameType

from sim.run import run_seed

SEED_CPU_MAX_S = 120.0
"""Ends infinite loops. The longest seeds take over ten seconds, and one that is cut short counts as a detection."""
MEMORY_MAX = 2 << 30
"""In bytes. A mutant that allocates without bound must not exhaust the machine's memory."""


class Stuck(Exception):
    """A seed has exceeded its CPU time limit."""


def main(profile: str, first: int, last: int) -> None:
    """Run seeds in `[first, last)` and print the result."""
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
    signal.signal(signal.SIGPROF, _give_up)
    seed, violation = first, ""
    while seed < last and not violation:
        signal.setitimer(signal.ITIMER_PROF, SEED_CPU_MAX_S)
        # The report includes any exception that the state machine raises, as well as `Stuck`.
        violation = run_seed(seed, profile=profile).violation
        seed += 1
    signal.setitimer(signal.ITIMER_PROF, 0)
    usage = resource.getrusage(resource.RUSAGE_SELF)
    outcome = {"seed": seed - 1, "count": seed - first, "violation": violation}
    print(json.dumps({**outcome, "cpu_s": usage.ru_utime + usage.ru_stime}))


def _give_up(_signal: int, _frame: FrameType | None) -> None:
    raise Stuck(f"one seed takes more than {SEED_CPU_MAX_S:.0f} CPU seconds")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
