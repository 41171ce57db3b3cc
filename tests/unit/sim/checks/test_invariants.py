"""Tests that the simulator's convergence checks detect stale routes and unacknowledged address grants."""

import pytest

from core.replica import Replica
from core.types import LinkId
from sim.actions import AllocateAddresses, CutPower, Pause
from sim.checks.replicas import LINKS_PER_PEER_MAX
from sim.expected.state import Violation
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork

NAMES = tuple(f"c{number}" for number in range(80))


def replica(network: SimulatedNetwork, host: int) -> Replica:
    agent = network.world.hosts[host].replica
    assert isinstance(agent, Replica)
    return agent


def test_routes_to_a_powered_off_host_block_convergence_until_withdrawn() -> None:
    network = SimulatedNetwork(THREE, core=(A, B))
    network.wait(5_000)
    network.perform(CutPower(C))
    network.wait(1_000)
    assert [problem for problem in network.run.checks.unfinished() if "routes to c" in problem] == [
        "a has routes to c, which lost power",
        "b has routes to c, which lost power",
    ]
    network.wait(60_000)
    assert network.run.checks.unfinished() == []


def test_grant_blocks_convergence_until_its_recipient_claims_it() -> None:
    network = SimulatedNetwork(TWO, universe="10.32.0.0/25", kernels=False)
    network.perform(AllocateAddresses(A, NAMES))
    seen: list[str] = []
    for _ in range(400):
        network.wait(5)
        seen += [problem for problem in network.run.checks.unfinished() if "has not claimed" in problem]
    assert seen[0] == "a has not claimed the range that 02:00:00:00:00:02 donated, from 10.32.0.95 up to 10.32.0.128"
    assert network.run.checks.unfinished() == []


@pytest.mark.parametrize(
    ("mark", "text"),
    [
        ("gossip.equivocation", "I4: a received two different facts with the same sequence number"),
        ("gossip.corrupt-replaced", "I4: a received a stream that does not match its fingerprint"),
    ],
)
def test_contradictory_gossip_violates_i4_unless_fsync_may_lie(mark: str, text: str) -> None:
    network = SimulatedNetwork(TWO)
    replica(network, A).marks[mark] = 1
    with pytest.raises(Violation, match=text):
        network.run.checks.snapshot()
    trusted = SimulatedNetwork(TWO, allow=("lying-fsync",))
    replica(trusted, A).marks[mark] = 1
    trusted.run.checks.snapshot()


def test_connection_limit_check_skips_a_paused_agent() -> None:
    network = SimulatedNetwork(TWO, kernels=False)
    host = network.world.hosts[A]
    network.wait(1_000)
    link = next(iter(host.links.values()))
    waiting = map(LinkId, range(100, 100 + LINKS_PER_PEER_MAX * 2))
    host.links.update(dict.fromkeys(waiting, link))
    with pytest.raises(Violation, match=r"I7: on a, \d+ connections are open"):
        network.run.checks.snapshot()
    network.perform(Pause(A, 10_000))
    network.run.checks.snapshot()
