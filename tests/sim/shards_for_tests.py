"""Test tasks for Dask workers. They are in a separate module because the workers import them by name."""

from __future__ import annotations

import os
import signal

from sim.explore.dask_cluster import run_shard

DEADLY = 5
"""The seed that kills any worker that runs it."""


def deadly(seeds: tuple[int, ...], profile: str, code: str) -> list[str]:
    """Run a shard, but kill this process if the shard contains `DEADLY`."""
    if DEADLY in seeds:
        os.kill(os.getpid(), signal.SIGKILL)
    return run_shard(seeds, profile, code)
