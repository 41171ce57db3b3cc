"""Tests that after `weave forget`, a restart separates hosts immediately, unless other targets still connect them."""

from __future__ import annotations

import pytest

from sim.actions import ForgetTarget, HostIndex, Kill, Start
from sim.scenario import HostSpec
from tests.unit.sim.watched import THREE, TWO, A, B, C, Watched


def reached(watched: Watched, host: int) -> int:
    return len(watched.world.hosts[host].replica.mesh.next_hops)


@pytest.mark.parametrize(
    ("hosts", "forgets", "stops", "left"),
    [(TWO, B, A, 0), (TWO, B, B, 0), ((*TWO, HostSpec("c", (A,))), C, C, 1), (THREE, C, C, 2), (THREE, C, A, 2)],
)
def test_link_is_held_only_while_connection_targets_still_join_its_ends(
    hosts: tuple[HostSpec, ...], forgets: HostIndex, stops: HostIndex, left: int
) -> None:
    watched = Watched(hosts)
    others = [host for host in range(len(hosts)) if host != stops]
    for action in (ForgetTarget(forgets, A), Kill(stops)):
        watched.wait(10_000)
        assert reached(watched, stops) == len(others)
        assert watched.perform(action) == [True]
    watched.wait(2_000)
    assert [reached(watched, host) for host in others] == [left] * len(others)


def test_forgotten_host_holds_no_link_after_it_restarts() -> None:
    watched = Watched()
    for action in (ForgetTarget(B, A), Kill(A), Start(A)):
        watched.wait(40_000)
        assert watched.perform(action) == [True]
    watched.wait(3_000)
    assert reached(watched, A) == 0
