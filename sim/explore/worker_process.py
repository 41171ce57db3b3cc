"""A worker process: reads one random seed per line from standard input, simulates it, and writes the result.

    python -m sim.explore.worker_process PROFILE

The worker first writes `ready`. It exits at the end of its input, so it outlives its parent by at most one simulation.
"""

import gc
import os
import sys

from sim.explore.results import find, text_of

READY = "ready"
GC_THRESHOLD = 100_000
"""Allocations between garbage collections. Most objects live as long as their run, so the default wastes time."""


def main(profile: str) -> None:
    """Run seeds until the end of the input."""
    # Output of the code under test must not mix with the results.
    results = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    print(READY, file=results, flush=True)
    for line in sys.stdin:
        print(text_of(find(int(line), profile)), file=results, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
