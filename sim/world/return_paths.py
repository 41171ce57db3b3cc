"""Simulates the checks that install return paths in containers, for exports that keep the client's address.

A path can be installed in a network namespace that exists and has the address. It outlasts the agent, and ends with
the namespace. It does not work while the container diverts its replies.
"""

from collections.abc import Callable

from core.effects import EnsureReturnPaths
from core.events import Event, ReturnPathsChecked
from core.kernel.objects import ContainerAddress, KernelObject, LibnetworkVeth
from core.ordered_set import OrderedSet
from core.services.health_checks import ReturnPath, ReturnPathResult
from sim.world.endpoint_checks import EVERY_US, Schedule
from sim.world.host import Host
from sim.world.names import netns_of

FIRST_US = (20_000, EVERY_US)
"""Delay until the next round."""


class ReturnPathChecks:
    """Runs the checks of all hosts."""

    def __init__(self, schedule: Schedule, deliver: Callable[[Host, Event], None]) -> None:
        self._schedule = schedule
        self._deliver = deliver
        self._wanted: dict[int, EnsureReturnPaths] = {}
        self.ever_worked: OrderedSet[tuple[str, str]] = OrderedSet()
        """The container's address and the exporting peer of each path that has worked at some time."""

    def set_paths(self, host: Host, wanted: EnsureReturnPaths) -> None:
        """Replace the set of paths that a host checks."""
        self._wanted[host.index], life = wanted, host.life
        self._schedule(host.entropy.randint(*FIRST_US), lambda: self._poll(host, life, wanted, ()))

    def _poll(self, host: Host, life: int, wanted: EnsureReturnPaths, known: tuple[ReturnPathResult, ...]) -> None:
        if host.life != life or self._wanted[host.index] is not wanted or not wanted.paths:
            return
        objects = host.kernel.observe()
        results = tuple(ReturnPathResult(path, self._install(host, objects, path)) for path in wanted.paths)
        self._schedule(EVERY_US, lambda: self._poll(host, life, wanted, results))
        if changed := tuple(result for result in results if result not in known):
            self._deliver(host, ReturnPathsChecked(changed))

    def _install(self, host: Host, objects: tuple[KernelObject, ...], path: ReturnPath) -> str:
        """Install a path; return why it does not work, or an empty string."""
        if path.netns not in host.netns or not any(_gives_address(item, path) for item in objects):
            return f"the container does not have the address {path.cidr}"
        address = path.cidr.partition("/")[0]
        host.return_paths.setdefault(path.netns, {})[address, path.peer] = path.gateway
        if path.netns in host.diverted:
            return "a routing rule in the container takes precedence"
        self.ever_worked.add((address, path.peer))
        return ""


def _gives_address(item: KernelObject, path: ReturnPath) -> bool:
    match item:
        case ContainerAddress():
            return (item.netns, item.cidr) == (path.netns, path.cidr)
        case LibnetworkVeth():
            return netns_of(item.container) == path.netns and path.cidr in item.addresses
    return False
