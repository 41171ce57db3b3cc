"""Follows the endpoints of the Docker plugin whose containers are not known yet, and reports those that stay so.

Docker creates an endpoint without naming its container. The plugin finds that before the start, except at a boot with
Docker 27 or earlier. Any policy may select such a container, so `core.policy.enforcement` denies it everything.
"""

from collections.abc import Iterable, Iterator

from core.context import Context
from core.defaults import ENDPOINT
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.policy.workloads import workload_of
from core.wording.lists import abridged_set

TIMER = "policy/unidentified"
OVERDUE_MS = 30_000
"""Docker describes its containers once it has started all of them, which usually takes seconds."""


class UnidentifiedEndpoints:
    """The holders of this host's endpoints that policies cannot select or exclude."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._since_ms: dict[str, int] = {}
        """On the monotonic clock."""
        self._overdue: list[str] = []

    def __contains__(self, holder: str) -> bool:
        return holder in self._since_ms

    def __iter__(self) -> Iterator[str]:
        return iter(self._since_ms)

    def update(self, holders: Iterable[str]) -> None:
        """Find them among the holders of all local interfaces; pass none while there is no policy."""
        context, before = self._context, self._since_ms
        endpoints = (
            holder for holder in holders if holder.startswith(ENDPOINT) and context.config.identifies_endpoints
        )
        unknown = (holder for holder in endpoints if workload_of(context.facts, context.me, holder) is None)
        self._since_ms = {holder: before.get(holder, context.at.mono_ms) for holder in unknown}
        if self._since_ms != before:
            self.check_overdue()

    def check_overdue(self) -> None:
        """Note those that have waited too long, and set the timer for the next one."""
        left_ms = {holder: since + OVERDUE_MS - self._context.at.mono_ms for holder, since in self._since_ms.items()}
        self._overdue = [holder for holder, left in left_ms.items() if left <= 0]
        self._context.timer(TIMER, min((left for left in left_ms.values() if left > 0), default=None))

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm for those that have waited too long."""
        if self._overdue:
            names = abridged_set([holder.removeprefix(ENDPOINT)[:12] for holder in self._overdue])
            text = (
                f"Docker has not said for {OVERDUE_MS // 1000} s which containers have these endpoints, so their "
                f"policies are unknown, and all their traffic is denied: {names}"
            )
            advice = "check that 'docker ps' responds, and restart the containers that 'weave ls' does not name"
            yield alarm(Problem.CONTAINER_UNIDENTIFIED, text, advice)
