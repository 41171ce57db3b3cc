"""Test tasks for Dask workers. They are in a separate module because the workers import them by name."""

import os
import signal

from sim.explore.dask_cluster import run_shard

FATAL_SEED = 5
"""The seed that kills any worker that runs it."""


def run_shard_or_die(seeds: tuple[int, ...], profile: str, code: str) -> list[str]:
    """Run a shard, but kill this process if the shard contains `FATAL_SEED`."""
    if FATAL_SEED in seeds:
        os.kill(os.getpid(), signal.SIGKILL)
    return run_shard(seeds, profile, code)
