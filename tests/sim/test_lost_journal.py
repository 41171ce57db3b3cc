"""Tests that a host whose database (journal) is lost or rolled back keeps its short ID, and keeps forwarding."""

import pytest

from core.kernel.objects import NextHop
from core.types import ShortId
from sim.actions import Action, BackUp, CutPower, HostIndex, RollBack, Start, Wipe
from sim.run import Run
from sim.scenario import HostSpec, Scenario, Step

pytestmark = pytest.mark.system
LOST = HostIndex(1)
LOST_MS = 20_000
CASES: dict[str, tuple[Action, ...]] = {
    "lost": (Wipe(LOST),),
    "an old copy": (RollBack(LOST),),
    "lost with the kernel": (Wipe(LOST), CutPower(LOST)),
}


def short_id_seen_by(run: Run, host: int) -> ShortId | None:
    """Return the short ID of the host that loses its journal, as seen by `host`."""
    replica = run.world.hosts[host].replica
    assert replica is not None
    return replica.mesh.short_ids.of_peers().get(run.world.hosts[LOST].config.peer)


def run_with(case: str, seed: int) -> Run:
    """Return a cluster in which a host is about to lose its journal."""
    return Run(
        Scenario(
            seed=str(seed),
            hosts=(HostSpec("a"), HostSpec("b", (HostIndex(0),)), HostSpec("c", (HostIndex(0),))),
            universe="10.32.0.0/24",
            ring="consensus",
            until_ms=60_000,
            steps=(
                Step(50, BackUp(LOST)),
                *(Step(LOST_MS, action) for action in CASES[case]),
                Step(LOST_MS + 500, Start(LOST)),
            ),
        )
    )


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("seed", range(3))
def test_host_keeps_its_short_id_after_its_journal_is_lost_or_rolled_back(case: str, seed: int) -> None:
    run = run_with(case, seed)
    run.until(LOST_MS - 1)
    before = short_id_seen_by(run, 0)
    assert before is not None
    seen: dict[ShortId | None, None] = {}
    for at_ms in range(LOST_MS + 600, LOST_MS + 20_000, 100):
        run.until(at_ms)
        seen |= {short_id_seen_by(run, host): None for host in range(3)}
    assert [short_id for short_id in seen if short_id is not None] == [before]


@pytest.mark.parametrize("case", ["lost", "an old copy"])
@pytest.mark.parametrize("seed", range(3))
def test_next_hops_stay_installed_while_a_host_restarts_without_its_journal(case: str, seed: int) -> None:
    run = run_with(case, seed)
    run.until(LOST_MS - 1)
    before_loss = [destinations(run, host) for host in range(3)]
    assert [len(ids) for ids in before_loss] == [2, 2, 2]
    for at_ms in range(LOST_MS, LOST_MS + 20_000, 10):
        run.until(at_ms)
        assert [destinations(run, host) for host in range(3)] == before_loss, f"after {at_ms - LOST_MS} ms"


def destinations(run: Run, host: int) -> tuple[ShortId, ...]:
    """Return the short IDs for which a host's kernel has a next hop."""
    return tuple(sorted(item.destination for item in run.world.hosts[host].kernel.dump() if isinstance(item, NextHop)))
