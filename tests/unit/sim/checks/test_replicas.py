"""Tests that the simulator detects when a record written by a newer version is lost or altered during replication."""

from core.replica import Replica
from crdt.fact import Change, Delta
from crdt.stream import Stream
from sim.checks.replicas import RelayedFacts
from sim.scenario import HostSpec
from sim.world.host import Host
from sim.world.names import NEXT
from tests.unit.sim.watched import A, B, SimulatedNetwork

MIXED = (HostSpec("a", release=NEXT), HostSpec("b", (A,)))


def replicas(network: SimulatedNetwork) -> list[tuple[Host, Replica]]:
    return [(host, host.replica) for host in network.world.hosts if isinstance(host.replica, Replica)]


def written(network: SimulatedNetwork, *changes: Change) -> Delta:
    """Return the delta that host a would have persisted for some changes. No host has received it."""
    replica = network.world.hosts[A].replica
    assert replica is not None
    own = replica.store.stream(replica.facts.me)
    assert isinstance(own, Stream)
    return own.append(changes).delta(own.head.seq)


def test_facts_that_all_hosts_hold_are_not_reported_as_lost() -> None:
    network = SimulatedNetwork(MIXED)
    replica = network.world.hosts[A].replica
    assert replica is not None
    relayed = RelayedFacts()
    relayed.observe(network.world.hosts[A], replica.store.delta_for(replica.facts.me, 0))
    assert relayed.loss(replicas(network)) == ""


def test_fact_that_a_host_lacks_is_reported_as_lost() -> None:
    network, relayed = SimulatedNetwork(MIXED), RelayedFacts()
    relayed.observe(network.world.hosts[A], written(network, Change("mood/99", "mood.7", b"blue")))
    loss = relayed.loss(replicas(network))
    assert loss.startswith("a holds None instead of Fact(")
    assert "mood/99" in loss


def test_deleted_facts_are_not_reported_as_lost() -> None:
    network, relayed = SimulatedNetwork(MIXED), RelayedFacts()
    relayed.observe(network.world.hosts[A], written(network, Change("mood/99", "mood.7", b"blue")))
    relayed.observe(
        network.world.hosts[A],
        written(network, Change("x", "mood.7", None), Change("mood/99", "mood.7", None)),
    )
    assert relayed.loss(replicas(network)) == ""


def test_facts_of_hosts_that_never_ran_a_newer_version_are_not_tracked() -> None:
    network, relayed = SimulatedNetwork(MIXED), RelayedFacts()
    relayed.observe(network.world.hosts[B], written(network, Change("mood/99", "mood.7", b"blue")))
    assert relayed.loss(replicas(network)) == ""
