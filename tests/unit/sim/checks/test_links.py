"""Tests that the simulator detects unstable and one-sided links in a sparse network (invariant I18)."""

from core.facts.keys import link_key
from core.facts.types import LinkRecord, gone
from sim.checks.links import REST_US, LinkChecks
from sim.world.names import peer_name
from tests.unit.sim.agents import replica_of, running
from tests.unit.sim.watched import A, B, SimulatedNetwork


def test_links_must_rest_and_be_reported_by_both_ends() -> None:
    network = SimulatedNetwork(sparse=True, kernels=False)
    network.wait(5_000)
    facts = replica_of(network, B).facts
    checks = LinkChecks(network.simulation, facts)
    assert list(checks.unfinished(running(network))) == ["I18: links keep changing"]
    network.wait(REST_US // 1000)
    assert list(checks.unfinished(running(network))) == []
    facts.preview(gone(link_key(peer_name(A)), LinkRecord))
    assert f"I18: only a reports its link to {peer_name(B)}" in checks.unfinished(running(network))
