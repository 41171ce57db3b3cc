"""Tests that the simulator requires a reason from the world for each refusal of a policy or service (invariant I29)."""

from unittest.mock import patch

import pytest

from core.policy.registry import PolicyRegistry
from core.policy.strict_reader import PolicyError
from core.services.commands import Commands, Problem
from sim.actions import (
    Action,
    ApplyPolicy,
    BindService,
    Export,
    FailKernelOperations,
    FillDisk,
    FreeDiskSpace,
    Pause,
    RemoveService,
    ResetHost,
    ServeOnNetwork,
    Split,
    StartPluginContainer,
    StopPluginContainer,
)
from sim.expected.state import Violation
from tests.unit.sim.watched import A, B, SimulatedNetwork

POLICY = ApplyPolicy(B, 1, 2)


def network_with_service() -> SimulatedNetwork:
    network = SimulatedNetwork(universe="10.32.0.0/16")
    network.wait(2_000)
    network.perform(Export(B, 1))
    network.wait(2_000)
    return network


def perform(network: SimulatedNetwork, *actions: Action, wait_ms: int = 2_000) -> None:
    assert all(network.perform(*actions))
    network.wait(wait_ms)


def test_refusal_of_a_valid_policy_is_a_violation() -> None:
    network = network_with_service()
    refusing = patch.object(PolicyRegistry, "_set", side_effect=PolicyError("no egress"))
    with refusing, pytest.raises(Violation, match="I29: b refused a valid policy: no egress"):
        perform(network, POLICY)


@pytest.mark.parametrize(
    "action",
    [
        Export(B, 2),
        Export(B, 2, "web", is_everywhere=True),
        Export(B, 2, keeps_client_address=True),
        BindService(B, 1, "web"),
        ServeOnNetwork(B, 2, "shop_default", "web"),
        ServeOnNetwork(B, 2, "shop_default"),
    ],
)
def test_refusal_of_a_valid_service_is_a_violation(action: Action) -> None:
    network = network_with_service()
    refusing = patch.object(Commands, "_successor", side_effect=Problem("no service"))
    with refusing, pytest.raises(Violation, match="I29: b refused a valid service: no service"):
        perform(network, action)


@pytest.mark.parametrize(
    "actions",
    [
        [FillDisk(B), POLICY],
        [FillDisk(B), Export(B, 2)],
        [ResetHost(B), POLICY],
        [Export(B, 60_000)],
        [Export(B, 2, "no such name")],
        [ServeOnNetwork(B, 1, "shop_default", "web")],
        [FailKernelOperations(B, 100, "refused"), ServeOnNetwork(B, 2, "shop_default")],
    ],
    ids=["policy-on-full-disk", "service-on-full-disk", "reset", "port", "target", "other-network", "no-address"],
)
def test_refusal_with_a_reason_is_no_violation(actions: list[Action]) -> None:
    network = network_with_service()
    perform(network, *actions, wait_ms=30_000)
    assert network.simulation.refused


def test_alias_of_two_projects_is_a_reason() -> None:
    network = network_with_service()
    for project in ("shop", "blog"):
        perform(network, StartPluginContainer(B, f"{project}1", network="proxy", project=project), wait_ms=6_000)
    perform(network, ServeOnNetwork(B, 2, "proxy", "cache"))
    assert "each have cache" in network.simulation.refused[0]


@pytest.mark.parametrize(("container", "service"), [("s2", ""), ("S2", ""), ("one", "s2")])
def test_any_name_of_a_container_is_a_reason_to_refuse_an_import(container: str, service: str) -> None:
    network = network_with_service()
    perform(network, StartPluginContainer(B, container, network="proxy", service=service), wait_ms=6_000)
    perform(network, ServeOnNetwork(B, 2, "proxy"))
    assert "s2 already resolves" in network.simulation.refused[0]


def test_name_of_a_container_that_has_exited_in_a_partition_is_a_reason_to_refuse_an_import() -> None:
    network = network_with_service()
    perform(network, StartPluginContainer(A, "s2", network="proxy"), wait_ms=6_000)
    perform(network, Split((B,)), StopPluginContainer(A, "s2"))
    perform(network, ServeOnNetwork(B, 2, "proxy"))
    assert "s2 already resolves" in network.simulation.refused[0]


@pytest.mark.parametrize("action", [ServeOnNetwork(B, 3, "proxy", "cache"), ServeOnNetwork(B, 2, "proxy", "cache")])
def test_names_of_one_container_are_no_reason_to_refuse_an_export(action: Action) -> None:
    network = network_with_service()
    perform(network, StartPluginContainer(B, "s2", network="proxy", project="shop"), wait_ms=6_000)
    refusing = patch.object(Commands, "_successor", side_effect=Problem("no service"))
    with refusing, pytest.raises(Violation, match="I29: b refused a valid service: no service"):
        perform(network, action)


def test_removal_by_another_host_is_a_reason_to_refuse_a_binding() -> None:
    network = network_with_service()
    for action in (Export(A, 1), RemoveService(A, 1), BindService(B, 1, "web")):
        perform(network, action)
    assert "there is no service" in network.simulation.refused[0]


def test_disk_fault_is_a_reason_until_the_agent_can_know_of_the_repair() -> None:
    network = network_with_service()
    perform(network, FillDisk(B), POLICY)
    perform(network, Pause(B, 20_000), FreeDiskSpace(B), POLICY, wait_ms=30_000)
    assert len(network.simulation.refused) == 2


def test_agent_that_still_reports_a_repaired_disk_has_no_reason() -> None:
    network = network_with_service()
    perform(network, FillDisk(B), POLICY)
    perform(network, FreeDiskSpace(B), wait_ms=10_000)
    network.world.hosts[B].replica._context.journal_error = "disk full"
    with pytest.raises(Violation, match="I29: b refused a valid policy: cannot save"):
        perform(network, POLICY)
