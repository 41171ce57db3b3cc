"""Tests that an outage shows in the log, in the counters and in `weave why`."""

import random
import re

import pytest

from core.effects import EmitLog, Persist
from core.kernel.objects import FASTDP
from core.mesh.transports import path_changes
from core.mesh.transports.path_changes import PEER_LINES_MAX, PathCounts
from core.types import Instant
from core.views.past_status import Past
from core.views.why.explain import explain
from core.views.why.history import HistoryFact
from sim.actions import Block, Cut, CutPower, Heal, Kill, RemovePeers, ResetHost, Split, Start, StepClock, Unblock
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork

pytestmark = pytest.mark.system
DETECTION_S = 8
"""The longest that an idle link takes to be reported as down."""


class Observed(SimulatedNetwork):
    """A settled network, as the host `a` sees it."""

    def __init__(self, *args: object, **fields: object) -> None:
        super().__init__(*args, kernels=True, **fields)
        self.wait(20_000)

    def log(self) -> list[str]:
        effects = (effect for _, host, _, effects in self.history if host == A for effect in effects)
        texts = (effect.text for effect in effects if isinstance(effect, EmitLog) and "path" in effect.text)
        return [re.sub(r" \([0-9a-f:]{17}\)", "", text) for text in texts]

    def counts(self, host: int) -> PathCounts | None:
        return self.world.hosts[A].replica.describe(Instant(self.now_ms, 0)).path_changes.get(peer_name(host))

    def outages(self, name: str) -> list[tuple[str, int]]:
        """Return the outages that `weave why` lists, each with its start in virtual milliseconds."""
        facts: dict[object, HistoryFact] = {}
        for at_ms, _, _, effects in (entry for entry in self.history if entry[1] == A):
            for delta in (delta for effect in effects if isinstance(effect, Persist) for delta in effect.deltas):
                for fact in delta.facts:
                    facts.setdefault((delta.origin, fact.seq), HistoryFact(0, at_ms, False, delta.origin, fact))
        replica = self.world.hosts[A].replica
        streams = [replica.store.delta_for(origin, 0) for origin in replica.store.origins()]
        explanation = explain(name, Past(replica.config, streams, self.now_ms, random.Random(0)), tuple(facts.values()))
        return [(step.text, step.at_ms) for step in explanation.steps if "outage" in step.text]

    def cut_off(self, host: int, *, for_ms: int) -> None:
        self.perform(Split((host,)))
        self.wait(for_ms)
        self.perform(Heal())


@pytest.mark.parametrize(("count", "is_sparse"), [(3, False), (7, True)])
def test_joining_and_restarting_leave_no_trace(count: int, is_sparse: bool) -> None:
    network = Observed(tuple(HostSpec(name, (A,) * (name != "a")) for name in "abcdefg"[:count]), sparse=is_sparse)
    network.perform(Kill(B), Start(B))
    network.wait(20_000)
    assert (network.log(), network.outages("b")) == ([], [])
    assert network.counts(B) == (None if is_sparse else PathCounts())


@pytest.mark.parametrize("length_s", [17, 100], ids=["the connection survives", "the connection times out"])
@pytest.mark.parametrize("walls", [(), ((A, C), (C, A))], ids=["direct", "relayed"])
def test_the_log_the_counters_and_why_agree_on_an_outage(length_s: int, walls: tuple[tuple[int, int], ...]) -> None:
    network = Observed(THREE, walls=walls)
    cut_ms = network.now_ms
    network.perform(Split((C,)))
    network.wait(length_s * 1000)
    ((current, start_ms),) = network.outages("c")
    assert current.startswith("the current outage, ")
    assert 0 < start_ms - cut_ms <= DETECTION_S * 1000
    network.perform(Heal())
    network.wait(40_000)
    (lost,), (restored,) = ([line for line in network.log() if line.startswith(it)] for it in ("lost", "restored"))
    assert lost.startswith("lost the path to c, which used ")
    assert restored.startswith("restored the path to c over ")
    assert network.outages("c") == [(f"an outage of {restored.partition(' after ')[2]} began", start_ms)]
    assert (network.counts(C).lost, network.counts(C).restored, network.counts(B)) == (1, 1, PathCounts())


def test_a_failover_is_a_move_with_its_reason_and_no_outage() -> None:
    network = Observed(TWO)
    network.perform(Block(A, B, FASTDP))
    network.wait(20_000)
    network.perform(Unblock(A, B, FASTDP))
    network.wait(20_000)
    away, back = network.log()
    assert away.startswith("moved the path to b from fastdp to sleeve (fastdp: ")
    assert back == "moved the path to b from sleeve to fastdp"
    assert (network.counts(B), network.outages("b")) == (PathCounts(moved=2), [])


def test_a_failed_link_with_a_detour_is_no_outage() -> None:
    network = Observed(THREE)
    network.perform(Cut(A, B), Cut(B, A))
    network.wait(20_000)
    assert " to a relay (" in network.log()[-1]
    assert (network.counts(B).lost, network.outages("b")) == (0, [])


def test_an_outage_outlasts_a_restart_of_the_agent() -> None:
    network = Observed(TWO)
    network.perform(Split((B,)))
    network.wait(20_000)
    ((_, start_ms),) = network.outages("b")
    network.perform(Kill(A), Start(A))
    network.wait(60_000)
    network.perform(Heal())
    network.wait(40_000)
    (restored,) = (line for line in network.log() if line.startswith("restored"))
    assert restored.endswith("; it was down when this agent started")
    assert [at_ms for _, at_ms in network.outages("b")] == [start_ms]


def test_a_clock_step_does_not_change_the_length_in_the_log() -> None:
    network = Observed(TWO)
    network.perform(Split((B,)))
    network.wait(12_000)
    network.perform(StepClock(A, -3_600_000), Heal())
    network.wait(30_000)
    assert any(re.fullmatch(r"restored the path to b over \w+ after \d+ s", line) for line in network.log())


def test_a_flapping_link_is_counted_but_summed_up_in_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(path_changes, "WINDOW_MS", 240_000)
    network = Observed(TWO)
    for _ in range(8):
        network.cut_off(B, for_ms=12_000)
        network.wait(12_000)
    counts = network.counts(B)
    assert (counts.lost, counts.restored, len(network.outages("b"))) == (8, 8, 8)
    assert "is flapping" in network.log()[-1]
    network.wait(80_000)
    omitted = counts.lost + counts.restored + counts.moved - PEER_LINES_MAX
    assert network.log()[PEER_LINES_MAX + 1 :] == [f"the path to b now uses fastdp; changes not logged: {omitted}"]


def test_the_lines_for_many_peers_at_once_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(path_changes, "LINES_AT_ONCE_MAX", 1)
    network = Observed(THREE, walls=((A, C), (C, A)))
    network.cut_off(A, for_ms=12_000)
    assert network.log()[-1] == "further paths that have changed: 1; see 'weave ls'"


def test_a_host_that_leaves_is_not_lost() -> None:
    network = Observed(THREE)
    assert network.perform(ResetHost(C)) == [True]
    network.wait(80_000)
    assert not any(line.startswith("lost") for line in network.log())


def test_the_counters_of_a_purged_host_go() -> None:
    network = Observed(THREE, purge_ms=20_000)
    network.perform(CutPower(C))
    network.wait(70_000)
    assert network.counts(C).lost == 1
    assert network.perform(RemovePeers(A, (C,), False)) == [True]
    network.wait(100_000)
    assert network.counts(C) is None
