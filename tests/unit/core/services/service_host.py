"""A host with a fake kernel and fake health checks, on which tests run service commands."""

from dataclasses import replace

from core.effects import CheckEndpoints, Effect, EnsureReturnPaths
from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    EndpointsChecked,
    ReturnPathsChecked,
    ServiceSet,
)
from core.facts.types import EndpointRecord, NameRecord
from core.kernel.nat_objects import ANY_SOURCE, Listener, NatRules, Services
from core.services.health_checks import CheckResult, ReturnPath, ReturnPathResult
from core.services.status import ServiceStatus
from core.types import PeerName
from crdt.fact import Change, Delta, Origin
from crdt.stream import Stream
from sim.world.kernel import FakeKernel
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import ME, config


class Host(Driven):
    """A host whose health check results the test controls."""

    def __init__(self, *streams: Delta, kernel: FakeKernel | None = None, is_slow: bool = False) -> None:
        self.check_request = CheckEndpoints((), ())
        self.healthy: dict[str, tuple[str, ...]] = {}
        self.ports_in_use: tuple[tuple[str, int], ...] = ()
        self.places_in_use: tuple[tuple[str, str, int], ...] = ()
        self.routes: dict[str, str] = {}
        """By subnet, the route that overlaps it."""
        self.paths: tuple[ReturnPath, ...] = ()
        """The return paths that the agent has to check."""
        self.is_slow = is_slow
        super().__init__(config(datapath=True), streams, kernel)

    def run_effect(self, effect: Effect) -> None:
        super().run_effect(effect)
        if isinstance(effect, CheckEndpoints):
            self.check_request = effect
            if not self.is_slow:
                self.run_checks()
        elif isinstance(effect, EnsureReturnPaths):
            self.paths = effect.paths

    def check_paths(self, why: str = "") -> None:
        """Report one result for all return paths."""
        self.process(self.book.happens(ReturnPathsChecked(tuple(ReturnPathResult(path, why) for path in self.paths))))
        self.settle()

    def run_checks(self) -> None:
        """Run all checks."""
        results = []
        for check in self.check_request.checks:
            addresses = self.healthy.get(f"{check.host}:{check.port}", ())
            results.append(CheckResult(check, addresses, "" if addresses else "connection refused"))
        ports_in_use = tuple(port for port in self.check_request.ports if port in self.ports_in_use)
        routes = tuple((subnet, self.routes.get(subnet, "")) for subnet in self.check_request.subnets)
        places = tuple(place for place in self.check_request.places if place in self.places_in_use)
        self.process(self.book.happens(EndpointsChecked(tuple(results), ports_in_use, (), routes, places)))
        self.settle()

    def run_command(self, command: Command) -> str:
        return self.send_request(lambda request: CommandReceived(request, command))

    def attach(self, container: str, *addresses: str, name: str = "") -> str:
        """Attach a container and return its first address, without the prefix length."""
        names, path = (name or container,), f"/run/netns/{container}"
        response = self.send_request(
            lambda request: AttachRequested(request, container, "ethwe", path, addresses, True, names)
        )
        return response.partition("/")[0]

    def services(self) -> tuple[ServiceStatus, ...]:
        return self.book.replica.services.describe()

    def listeners(self) -> tuple[Listener, ...]:
        objects = [item for item in self.kernel.observe() if isinstance(item, Services)]
        return objects[0].listeners if objects else ()

    def endpoints(self) -> list[tuple[str, int]]:
        records = self.book.replica.facts.of(ME, EndpointRecord)
        return [(record.service, record.port) for _, record in records]

    def names(self, container: str) -> list[str]:
        records = self.book.replica.facts.of(ME, NameRecord)
        return [record.name for _, record in records if record.container == container]

    def nat_rules(self) -> NatRules | None:
        """Return the rules without their `sources`, which tests with real packets check."""
        rules = (item for item in self.kernel.observe() if isinstance(item, NatRules))
        return next((replace(item, sources=ANY_SOURCE) for item in rules), None)


def export(name: str, port: str, *targets: str, hosts: tuple[str, ...] = (), check: str = "") -> ServiceSet:
    return ServiceSet(name, "export", port, hosts, targets, check)


def delta_of(peer: PeerName, *changes: Change) -> Delta:
    return Stream.empty(Origin(peer, 1)).append(list(changes)).delta(0)
