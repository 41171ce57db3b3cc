"""Warns while the journal's disk is nearly full. The journal reuses its pages, so it may be the last to notice."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from adapters.agent.storage.free_space import is_nearly_full
from adapters.agent.watchers.underlay_watch import PeriodicJob
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.log_level import WriteLog

PAUSE_S = 5


class DiskWatch(PeriodicJob):
    """Polls the free space for a directory."""

    def __init__(self, directory: Path, log: WriteLog) -> None:
        check = partial(_lack_of_space, directory)
        super().__init__("the check for free disk space", Problem.DISK_NEARLY_FULL, check, PAUSE_S, log)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield a warning, and no alarm: the agent still works."""
        if self._problem:
            advice = "free some disk space: containers may fail to write, and changes that cannot be saved are rejected"
            yield warning(self._kind, "disk", self._problem, advice)


def _lack_of_space(directory: Path) -> str:
    return f"the disk of {directory} is nearly full" if is_nearly_full(directory) else ""
