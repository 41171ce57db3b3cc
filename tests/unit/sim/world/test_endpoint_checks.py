"""Tests the simulated health checks of service endpoints."""

from core.effects import CheckEndpoints
from core.services.health_checks import Check
from sim.actions import Attach, Kill
from sim.world.endpoint_checks import EndpointChecks
from tests.unit.sim.watched import ONE, A, SimulatedNetwork

CONTAINER, NOBODY = Check("10.32.0.1", 80, "tcp"), Check("10.32.0.99", 80, "tcp")


def test_all_results_are_reported_first_and_then_only_changes_until_the_agent_exits() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "c1"))
    network.wait(1_000)
    host, events = network.world.hosts[A], []
    checks = EndpointChecks(network.world.schedule, lambda _, event: events.append(event))
    checks.set_endpoints(host, CheckEndpoints((CONTAINER, NOBODY), ()))
    network.wait(3_000)
    host.sick.add("c1")
    network.wait(3_000)
    network.perform(Kill(A))
    host.sick.clear()
    network.wait(3_000)
    reports = [[(result.check, bool(result.addresses)) for result in event.results] for event in events]
    assert reports == [[(CONTAINER, True), (NOBODY, False)], [(CONTAINER, False)]]


def test_ports_without_endpoints_are_reported_once() -> None:
    network, events = SimulatedNetwork(ONE), []
    checks = EndpointChecks(network.world.schedule, lambda _, event: events.append(event))
    checks.set_endpoints(network.world.hosts[A], CheckEndpoints((), (("tcp", 80),)))
    network.wait(5_000)
    assert len(events) == 1
