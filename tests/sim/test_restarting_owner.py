"""Tests that a container gets its address promptly while the agent of a range's owner is stopped or restarts."""

from dataclasses import replace

import pytest

from core.ipam.ring.space_requests import REPEAT_MS
from core.mesh.mesh import Mesh
from core.protocol.messages import SpaceAsk, SpaceRefused
from core.types import PeerName
from sim.actions import Attach, HostIndex, Kill, Start
from sim.run import Run
from sim.scenario import HostSpec
from tests.sim.rare import SEEDS, A, B, C, build_scenario, hosts

STAR = (HostSpec("h0"), HostSpec("h1", (A,)), HostSpec("h2", (A,)))


def is_waiting(run: Run, host: HostIndex, at_ms: int) -> bool:
    run.until(at_ms)
    return bool(run.simulation.expected.pending[host])


@pytest.mark.parametrize("layout", [STAR, hosts(3)], ids=["one end dials", "both ends dial"])
@pytest.mark.parametrize("seed", SEEDS)
def test_the_only_owner_is_asked_again_when_it_reconnects(layout: tuple[HostSpec, ...], seed: str) -> None:
    """If both ends dial, one connection replaces the other, and may lose what was sent over it."""
    steps = (10_000, Kill(A)), (10_500, Attach(B, "web", "net:10.32.0.0/28")), (13_000, Start(A))
    run = Run(replace(build_scenario(3, 30, *steps), seed=seed, hosts=layout))
    assert is_waiting(run, B, 12_900)
    assert not is_waiting(run, B, 15_000)


@pytest.mark.parametrize("back_ms", [13_000, 22_000, 41_000])
def test_the_only_owner_is_asked_again_when_it_returns_behind_a_relay(back_ms: int) -> None:
    """It returns during the first request, the backoff, or a later request."""
    steps = (10_000, Kill(A)), (10_500, Attach(C, "web", "net:10.32.0.0/28")), (back_ms, Start(A))
    line = (HostSpec("h0"), HostSpec("h1", (A,)), HostSpec("h2", (B,)))
    run = Run(replace(build_scenario(3, 60, *steps), hosts=line, walls=((A, C), (C, A))))
    assert is_waiting(run, C, back_ms - 100)
    assert not is_waiting(run, C, back_ms + 5_000)


def test_lost_relayed_request_is_repeated_during_the_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    line = (HostSpec("h0"), HostSpec("h1", (A,)), HostSpec("h2", (B,)))
    scenario = build_scenario(3, 60, (10_500, Attach(C, "web", "net:10.32.0.0/28")))
    run = Run(replace(scenario, hosts=line, walls=((A, C), (C, A))))
    run.until(10_000)

    def drop(_mesh: Mesh, _peer: PeerName, _body: SpaceAsk | SpaceRefused) -> bool:
        return True

    with monkeypatch.context() as patch:
        patch.setattr(Mesh, "send_to", drop)
        assert is_waiting(run, C, 23_000)
    assert not is_waiting(run, C, 24_000 + REPEAT_MS)


@pytest.mark.parametrize("stopped", [A, B])
def test_an_owner_that_is_connected_is_asked_before_one_whose_link_is_held(stopped: HostIndex) -> None:
    scenario = build_scenario(4, 30, (10_000, Kill(stopped)), (10_500, Attach(C, "web", "net:10.32.0.0/25")))
    assert not is_waiting(Run(scenario), C, 11_000)
