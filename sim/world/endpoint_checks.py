"""Simulates the health checks that the agent runs on the endpoints (backends) of load-balanced ports.

An endpoint is healthy if a container has its address, and the program in that container responds. No route of a
simulated host overlaps a named network.
"""

from collections.abc import Callable

from core.effects import CheckEndpoints
from core.events import EndpointsChecked, Event
from core.kernel.nat_objects import Services
from core.kernel.objects import ContainerAddress, KernelObject, LibnetworkVeth
from core.services.health_checks import Check, CheckResult
from sim.world.host import Host

FIRST_US = (20_000, 700_000)
"""Delay until the first result."""
EVERY_US = 1_000_000
EXTERNAL_SERVER = "192.0.2.80"
"""A server outside the overlay that every host reaches."""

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
        self._schedule(host.entropy.randint(*FIRST_US), lambda: self._poll(host, life, wanted, is_first=True))

    def _poll(self, host: Host, life: int, wanted: CheckEndpoints, *, is_first: bool = False) -> None:
        if host.life != life or self._wanted[host.index] is not wanted:
            return
        if not (wanted.checks or wanted.ports or wanted.subnets):
            return
        known = self._known[host.index]
        objects = host.kernel.observe() if wanted.checks else ()
        results = [_result(host, objects, check) for check in wanted.checks]
        changed = tuple(result for result in results if known.get(result.check) != result)
        known.update((result.check, result) for result in results)
        self._schedule(EVERY_US, lambda: self._poll(host, life, wanted))
        if changed or is_first:
            routes = tuple((subnet, "") for subnet in wanted.subnets)
            self._deliver(host, EndpointsChecked(changed, (), routes=routes))


def _result(host: Host, objects: tuple[KernelObject, ...], check: Check) -> CheckResult:
    is_healthy = check.host == EXTERNAL_SERVER or any(_responds(host, item, check) for item in objects)
    return CheckResult(check, (check.host,) if is_healthy else (), "" if is_healthy else "connection refused")


def _responds(host: Host, item: KernelObject, check: Check) -> bool:
    """Return whether a kernel object accepts the check: as a container's interface, or as the port of an import."""
    match item:
        case ContainerAddress():
            return item.cidr.startswith(f"{check.host}/") and item.container not in host.sick
        case LibnetworkVeth():
            return any(cidr.startswith(f"{check.host}/") for cidr in item.addresses) and item.container not in host.sick
        case Services():
            return any((listener.address, listener.port) == (check.host, check.port) for listener in item.listeners)
    return False
