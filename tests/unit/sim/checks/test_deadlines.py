"""Tests that each rule with a deadline (I39 to I42) passes the product, and fails if its promise is broken."""

from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import patch

import pytest

from core.dns.zone import Zone
from core.kernel.reconciler import Reconciler
from core.mesh.gossip.gossip import Gossip
from core.services.local_endpoints import LocalEndpoints
from core.services.services import Services
from sim.actions import (
    Action,
    Attach,
    DeleteKernelObject,
    DropNetlinkEvents,
    Export,
    RemoveService,
    SetContainerState,
    SetEndpointHealth,
    Split,
    StallDisk,
)
from sim.expected.state import Violation
from sim.run import play
from sim.scenario_file import load
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

pytestmark = pytest.mark.nightly("long simulations that test the checks, and not the product")
LINK_DOWN = DeleteKernelObject(A, "up web ethwe")


def disabled(component: type, method: str) -> AbstractContextManager[object]:
    return patch.object(component, method, return_value=None)


def network_with_service() -> SimulatedNetwork:
    network = SimulatedNetwork(THREE)
    network.perform(Attach(A, "web"), Attach(B, "app"), Attach(C, "db"), Export(A, 1))
    network.wait(5_000)
    return network


@pytest.mark.parametrize(
    ("actions", "broken", "within_s", "violation"),
    [
        ([Split((A,)), Attach(A, "new")], (Services, "_update_listeners"), 20, "I39: .* not forward to .* on a,"),
        ([Attach(B, "new")], (Services, "_update_listeners"), 80, "I39: .* not forward to .* on b,"),
        ([SetEndpointHealth(B, "app")], (LocalEndpoints, "checked"), 80, "I39: .* does not respond"),
        ([RemoveService(A, 1)], (Services, "_update_listeners"), 20, "I39: .* still listens"),
        ([Split((C,))], (Services, "_update_listeners"), 65, "I40: after 25 s, .* still forwards to .* on c,"),
        ([StallDisk(B), Split((C,))], (Services, "_update_listeners"), 75, "I40: after 60 s, .* still forwards"),
        ([Attach(B, "new")], (Gossip, "_send_missing"), 7, "I41: .* has not received fact"),
        ([LINK_DOWN], (Reconciler, "timer"), 5, "I42: .* has not repaired up web ethwe"),
    ],
)
def test_broken_promise_is_found_while_the_fault_lasts(
    actions: list[Action], broken: tuple[type, str], within_s: int, violation: str
) -> None:
    control, network = network_with_service(), network_with_service()
    assert all(control.perform(*actions))
    control.wait(within_s * 1_000)
    with disabled(*broken):
        network.perform(*actions)
        with pytest.raises(Violation, match=violation):
            network.wait(within_s * 1_000)


def test_a_brief_connection_does_not_excuse_a_link_that_is_held_too_long() -> None:
    path = Path(__file__).parents[3] / "sim/regressions/connection-too-brief-to-be-sampled.json"
    with patch("core.mesh.connections.sessions.HOLD_MS", 120_000):
        assert play(load(path.read_text("utf-8"))).violation.startswith("I40")


def test_a_flapping_container_must_not_be_held_down_for_longer_than_the_manual_says() -> None:
    path = Path(__file__).parents[3] / "sim/regressions/export-of-a-flapping-container.json"
    with patch.multiple("core.containers.flap_damping", HOLD_FIRST_MS=64_000, HOLD_MAX_MS=64_000):
        assert play(load(path.read_text("utf-8"))).violation.startswith("I39")


def flap(network: SimulatedNetwork, times: int) -> None:
    for state in ["unhealthy", "ready"] * times:
        network.perform(SetContainerState(A, "web", state))
        network.wait(100)


@pytest.mark.parametrize(
    ("earlier_failures", "pause_ms", "failures", "bug"),
    [(0, 0, 3, {"HOLD_FIRST_MS": 32_000}), (7, 125_000, 1, {"FORGET_MS": 600_000})],
    ids=["first hold-down", "forgotten failures"],
)
def test_only_many_recent_failures_excuse_the_longest_hold_down(
    earlier_failures: int, pause_ms: int, failures: int, bug: dict[str, int]
) -> None:
    def run() -> None:
        network = network_with_service()
        network.perform(SetContainerState(A, "web"))
        flap(network, earlier_failures)
        network.wait(pause_ms)
        flap(network, failures)
        network.wait(30_000)

    run()
    with patch.multiple("core.containers.flap_damping", **bug), pytest.raises(Violation, match="I39"):
        run()


def test_names_of_a_lost_host_must_go_even_if_the_agent_believes_that_it_is_reachable() -> None:
    network = network_with_service()
    network.perform(Split((C,)))
    with disabled(Zone, "facts_changed"), pytest.raises(Violation, match=r"I40: .* still resolves"):
        network.wait(35_000)


def test_damage_without_a_notification_may_wait_for_the_periodic_dump() -> None:
    network = network_with_service()
    network.perform(DropNetlinkEvents(A), LINK_DOWN)
    network.wait(20_000)
    assert not network.world.traffic.plugs(network.world.hosts[A])
