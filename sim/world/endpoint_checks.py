"""Simulates the health checks that the agent runs on the endpoints (backends) of load-balanced ports.

An endpoint is healthy if a container has its address, and the program in that container responds.
"""

from __future__ import annotations

from collections.abc import Callable

from core.effects import CheckEndpoints
from core.events import EndpointsChecked, Event
from core.kernel.objects import ContainerAddress
from core.services.health_checks import Check, CheckResult
from sim.world.host import Host

FIRST_US = (20_000, 700_000)
"""Delay until the first result."""
EVERY_US = 1_000_000

Schedule = Callable[[int, Callable[[], None]], None]


class EndpointChecks:
    """Runs the health checks of all hosts."""

    def __init__(self, schedule: Schedule, deliver: Callable[[Host, Event], None]) -> None:
        self._schedule = schedule
        self._deliver = deliver
        self._wanted: dict[int, CheckEndpoints] = {}
        self._known: dict[int, dict[Check, CheckResult]] = {}

    def set_endpoints(self, host: Host, wanted: CheckEndpoints) -> None:
        """Replace the set of endpoints that a host checks."""
        self._wanted[host.index] = wanted
        self._known[host.index] = {}
        life = host.life
        self._schedule(host.entropy.randint(*FIRST_US), lambda: self._poll(host, life, wanted))

    def _poll(self, host: Host, life: int, wanted: CheckEndpoints) -> None:
        if host.life != life or self._wanted[host.index] is not wanted or not (wanted.checks or wanted.ports):
            return
        known, is_first = self._known[host.index], not self._known[host.index]
        results = [_result(host, check) for check in wanted.checks]
        changed = tuple(result for result in results if known.get(result.check) != result)
        known.update((result.check, result) for result in results)
        self._schedule(EVERY_US, lambda: self._poll(host, life, wanted))
        if changed or (is_first and not wanted.checks):
            self._deliver(host, EndpointsChecked(changed, ()))


def _result(host: Host, check: Check) -> CheckResult:
    users = [item.container for item in host.kernel.using(check.host) if isinstance(item, ContainerAddress)]
    is_healthy = any(user not in host.sick for user in users)
    return CheckResult(check, (check.host,) if is_healthy else (), "" if is_healthy else "connection refused")
