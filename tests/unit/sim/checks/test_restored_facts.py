"""Tests that the simulator notices the facts that a restore has lost."""

import pytest

from core.facts.publisher import Publisher
from core.facts.recovery import RULES, Recovery, Rule
from core.facts.types import TextRecord
from sim.actions import AddName, Attach, BackUp, Heal, RollBack, Split, Start
from sim.scenario import HostSpec
from tests.unit.sim.watched import A, B, SimulatedNetwork


def problems_after_restore(network: SimulatedNetwork) -> list[str]:
    network.simulation.on_applied = network.run.checks.performed
    network.wait(10_000)
    network.perform(BackUp(B), Split((B,)))
    network.wait(50_000)
    network.perform(Heal())
    network.wait(60_000)
    assert all(network.perform(RollBack(B), Start(B)))
    network.wait(20_000)
    return network.run.checks.unfinished()


def test_derived_fact_that_is_not_written_again_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Publisher, "_write_again", lambda _self: None)
    hosts = (HostSpec("a"), HostSpec("b", (A,), universe="none"))
    problems = problems_after_restore(SimulatedNetwork(hosts, allow=("amnesia", "two-rings")))
    assert "I34: b publishes no fact of the type home.1" in problems


def test_decision_that_is_not_adopted_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(RULES, TextRecord, Rule(Recovery.DROPPED))
    network = SimulatedNetwork()
    network.perform(Attach(B, "web"))
    network.wait(5_000)
    assert all(network.perform(AddName(B, "web", "alias", has_port=False, has_text=True)))
    assert "a does not resolve alias.weave.local. to v=1" in problems_after_restore(network)
