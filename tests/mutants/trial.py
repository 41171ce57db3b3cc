"""Tests whether the simulator detects one mutant (a deliberately injected bug).

A mutated copy of the code is simulated with one random seed after another. The mutant counts as detected at the first
seed that fails with the mutation and passes without it.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Lock
from typing import Any

from tests.mutants.mutant import Mutant, plant

WORKER = Path(__file__).parent / "worker.py"
STDERR_SHOWN = 2000


class Broken(Exception):
    """The mutated code fails to start, or crashes its worker process."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of testing a mutant."""

    mutant: Mutant
    """The mutant that was tested."""
    seed: int
    """The seed that detected it; -1 if none did."""
    violation: str
    """The violation that this seed found; empty if the mutant survived."""
    count: int
    """Number of seeds that were run."""
    cpu_s: float
    """CPU time in seconds, including the control runs."""

    @property
    def kind(self) -> str:
        """Return the invariant that was violated, or `crash`."""
        return self.violation.partition(":")[0]

    @property
    def is_as_listed(self) -> bool:
        """Return whether the mutant was detected or survived as its definition expects."""
        return bool(self.violation) != bool(self.mutant.survives)


class Control:
    """The unmutated code. A seed that also fails here is no evidence that a mutant was detected."""

    def __init__(self, directory: Path) -> None:
        """Copy the code to `directory`, so that the working tree can be edited during the run."""
        self.directory = directory
        self.found: dict[tuple[str, int], tuple[str, float]] = {}
        self._lock = Lock()
        plant(None, directory)

    def check(self, profile: str, seed: int) -> tuple[str, float]:
        """Run a seed on the unmutated code, and return its violation and the CPU seconds used. Results are cached."""
        with self._lock:
            if (profile, seed) in self.found:
                return self.found[profile, seed][0], 0.0
        outcome = _run(self.directory, profile, seed, seed + 1)
        result = outcome["violation"], outcome["cpu_s"]
        with self._lock:
            self.found[profile, seed] = result
        return result


def attempt(mutant: Mutant, control: Control, seeds_max: int | None = None) -> Verdict:
    """Run seeds from 0 until one detects the mutant, up to `seeds_max` or the mutant's own limit.

    Raises: Outdated, Broken.
    """
    last = mutant.seeds if seeds_max is None else seeds_max
    first, cpu_s = 0, 0.0
    with TemporaryDirectory() as name:
        directory = Path(name)
        plant(mutant, directory, control.directory)
        while first < last:
            try:
                outcome = _run(directory, mutant.profile, first, last)
            except Broken as error:
                raise Broken(f"mutant {mutant.name}: {error}") from None
            cpu_s += outcome["cpu_s"]
            if not outcome["violation"]:
                break
            first = outcome["seed"] + 1
            own, spent_s = control.check(mutant.profile, outcome["seed"])
            cpu_s += spent_s
            if not own:
                return Verdict(mutant, outcome["seed"], outcome["violation"], first, cpu_s)
    return Verdict(mutant, -1, "", last, cpu_s)


def _run(directory: Path, profile: str, first: int, last: int) -> dict[str, Any]:
    """Run seeds in a subprocess, and return its result. Any: JSON."""
    command = [sys.executable, "-P", str(WORKER), profile, str(first), str(last)]
    environment = {**os.environ, "PYTHONPATH": str(directory), "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Broken(f"ended with status {done.returncode}:\n{done.stderr[-STDERR_SHOWN:]}")
    outcome: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return outcome
