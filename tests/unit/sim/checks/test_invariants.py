"""Tests that the simulator's convergence checks detect stale routes and unacknowledged address grants."""

from __future__ import annotations

import pytest

from core.replica import Replica
from core.types import LinkId
from sim.actions import CutPower, Pause, Take
from sim.checks.replicas import LINKS_PER_PEER_MAX
from sim.expected.state import Violation
from tests.unit.sim.watched import THREE, TWO, A, B, C, Watched

NAMES = tuple(f"c{number}" for number in range(80))


def replica(watched: Watched, host: int) -> Replica:
    found = watched.world.hosts[host].replica
    assert isinstance(found, Replica)
    return found


def test_routes_to_a_powered_off_host_block_convergence_until_withdrawn() -> None:
    watched = Watched(THREE, core=(A, B))
    watched.wait(5_000)
    watched.perform(CutPower(C))
    watched.wait(1_000)
    assert [problem for problem in watched.run.checks.unfinished() if "routes to c" in problem] == [
        "a has routes to c, which lost power",
        "b has routes to c, which lost power",
    ]
    watched.wait(60_000)
    assert watched.run.checks.unfinished() == []


def test_grant_blocks_convergence_until_its_recipient_claims_it() -> None:
    watched = Watched(TWO, universe="10.32.0.0/25", kernels=False)
    watched.perform(Take(A, NAMES))
    seen: list[str] = []
    for _ in range(400):
        watched.wait(5)
        seen += [problem for problem in watched.run.checks.unfinished() if "has not claimed" in problem]
    assert seen[0] == "a has not claimed the range that 02:00:00:00:00:02 donated, from 10.32.0.95 up to 10.32.0.128"
    assert watched.run.checks.unfinished() == []


@pytest.mark.parametrize(
    ("mark", "text"),
    [
        ("gossip.equivocation", "I4: a received two different facts with the same sequence number"),
        ("gossip.corrupt-replaced", "I4: a received a stream that does not match its fingerprint"),
    ],
)
def test_contradictory_gossip_violates_i4_unless_fsync_may_lie(mark: str, text: str) -> None:
    watched = Watched(TWO)
    replica(watched, A).marks[mark] = 1
    with pytest.raises(Violation, match=text):
        watched.run.checks.snapshot()
    trusted = Watched(TWO, allow=("lying-fsync",))
    replica(trusted, A).marks[mark] = 1
    trusted.run.checks.snapshot()


def test_connection_limit_check_skips_a_paused_agent() -> None:
    watched = Watched(TWO, kernels=False)
    host = watched.world.hosts[A]
    watched.wait(1_000)
    link = next(iter(host.links.values()))
    waiting = map(LinkId, range(100, 100 + LINKS_PER_PEER_MAX * 2))
    host.links.update(dict.fromkeys(waiting, link))
    with pytest.raises(Violation, match=r"I7: on a, \d+ connections are open"):
        watched.run.checks.snapshot()
    watched.perform(Pause(A, 10_000))
    watched.run.checks.snapshot()
