"""Tests the protocol of a worker process."""

import subprocess
import sys
from pathlib import Path

from sim.explore.worker_process import READY

SCRIPT = """
from sim.explore import worker_process

worker_process.find = lambda seed, profile: print("stray output") or f"{profile} {seed}"
worker_process.text_of = str
worker_process.main("edge")
"""


def test_output_of_the_code_under_test_does_not_mix_with_the_results() -> None:
    root = Path(__file__).parents[4]
    worker = subprocess.run(
        [sys.executable, "-c", SCRIPT],
        input="7\n3\n",
        capture_output=True,
        text=True,
        cwd=root,
        check=True,
        timeout=120,
    )
    assert worker.stdout.splitlines() == [READY, "edge 7", "edge 3"]
    assert worker.stderr.count("stray output") == 2
