"""Reads the problems that a component reports, as the lines of `weave status`."""

from collections.abc import Iterable
from typing import Protocol

from core.health.diagnostic import ReportedProblem


class Source(Protocol):
    def problems(self) -> Iterable[ReportedProblem]: ...


def problem_lines(source: Source) -> tuple[str, ...]:
    return tuple(problem.text for problem in source.problems())


def problem_text(source: Source) -> str:
    return "\n".join(problem_lines(source))
