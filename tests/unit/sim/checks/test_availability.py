"""Tests that the simulator detects a container that does not start without a reason (invariant I27)."""

from dataclasses import replace

import pytest

from core.ipam.allocation.allocator import Allocator
from core.ipam.slots import SLOT_SIZE
from core.networks.addresses import NetworkAddresses
from sim.actions import Action, Attach, FillDisk, Kill, RestartPluginContainer, Split, Start, StartPluginContainer
from sim.expected.state import Violation
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork

NEW = StartPluginContainer(A, "new", network="shop")


def partitioned(count: int = 1) -> SimulatedNetwork:
    network = SimulatedNetwork()
    network.perform(*(StartPluginContainer(A, f"web{number}", network="shop") for number in range(count)))
    network.wait(3_000)
    network.perform(Split((A,)))
    return network


def attempt(network: SimulatedNetwork, *actions: Action) -> list[str]:
    assert all(network.perform(*actions))
    network.wait(25_000)
    return network.simulation.refused


def refuse_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NetworkAddresses, "_unusable_reason", lambda *_: "any reason")


@pytest.mark.parametrize("action", [NEW, RestartPluginContainer(A, "web0")])
def test_refusal_in_a_partition_is_a_violation(action: Action, monkeypatch: pytest.MonkeyPatch) -> None:
    network = partitioned()
    refuse_all(monkeypatch)
    with pytest.raises(Violation, match=r"I27: .* refused it: any reason"):
        attempt(network, action)


@pytest.mark.parametrize("action", [Attach(A, "new"), StartPluginContainer(A, "new")])
def test_missing_response_is_a_violation(action: Action, monkeypatch: pytest.MonkeyPatch) -> None:
    network = partitioned()
    monkeypatch.setattr(Allocator, "_serve_pending", lambda _: None)
    with pytest.raises(Violation, match=r"I27: .* has not responded"):
        attempt(network, Kill(A), Start(A), action)


def test_host_with_the_plugin_must_have_leased_a_slot_before_the_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NetworkAddresses, "_may_lease_early", lambda _: False)
    network = SimulatedNetwork((replace(TWO[A], plugin=True), TWO[B]), universe="10.32.0.0/16")
    network.wait(20_000)
    with pytest.raises(Violation, match="I27: "):
        attempt(network, Split((A,)), NEW)


def test_host_without_a_slot_or_with_a_full_disk_may_refuse() -> None:
    assert attempt(partitioned(0), NEW)
    assert attempt(partitioned(), FillDisk(A), NEW)


def test_host_with_a_full_slot_must_still_restart_a_container(monkeypatch: pytest.MonkeyPatch) -> None:
    network = partitioned(SLOT_SIZE)
    refuse_all(monkeypatch)
    assert attempt(network, NEW)
    with pytest.raises(Violation, match="I27: "):
        attempt(network, RestartPluginContainer(A, "web0"))


def test_expired_lease_excuses_only_a_new_container(monkeypatch: pytest.MonkeyPatch) -> None:
    network = SimulatedNetwork((TWO[A], replace(TWO[B], ephemeral_ms=300_000)))
    assert not attempt(network, StartPluginContainer(B, "web", network="shop"))
    refuse_all(monkeypatch)
    assert attempt(network, Split((B,)), Kill(B), Start(B), replace(NEW, host=B))
    with pytest.raises(Violation, match="I27: "):
        attempt(network, RestartPluginContainer(B, "web"))
