"""Finds the advice for the causes of a project's failure, which `weave why` and the web UI both show."""

from collections.abc import Sequence

from core.health.diagnostic import ReportedProblem
from core.health.problems import Problem
from core.types import PeerName
from core.views.projects.types import Cause

OF_A_CONTAINER = (Problem.CONTAINER_CRASH_LOOP, Problem.CONTAINER_UNHEALTHY)


def with_advice(causes: Sequence[Cause], problems: Sequence[ReportedProblem], me: PeerName) -> dict[str, str]:
    """Return the advice for each cause and each further problem. One that restates a cause only lends it advice."""
    advice = {cause.text: [cause.advice] for cause in causes}
    by_key = {key: cause for cause in reversed(causes) for key in cause.restated_by}
    for problem in problems:
        container = problem.subject if problem.kind in OF_A_CONTAINER else ""
        cause = by_key.get((problem.kind, problem.peer or me, container))
        if cause is None or problem.result in advice:
            advice.setdefault(problem.result, []).append(problem.advice)
        elif not cause.advice:
            advice[cause.text].append(problem.advice)
    return {text: "; ".join(dict.fromkeys(filter(None, parts))) for text, parts in advice.items()}
