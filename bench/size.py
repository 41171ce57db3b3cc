"""With `WEAVE_BENCH_SMALLEST=1`, benchmarks run at their smallest size. That shows only that they still work."""

import os

SMALLEST_VARIABLE = "WEAVE_BENCH_SMALLEST"
IS_SMALLEST = os.environ.get(SMALLEST_VARIABLE) == "1"


def sized[T](full: T, *, smallest: T) -> T:
    """Return the count or duration for this run."""
    return smallest if IS_SMALLEST else full
