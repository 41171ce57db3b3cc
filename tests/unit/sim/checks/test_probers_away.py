"""Simulates long outages of a host's path-probing (sleeve) process, with VXLAN either working or blocked."""

from __future__ import annotations

from core.kernel.objects import FASTDP, SLEEVE, NextHop
from sim.actions import Attach, Block, EndSleeve, KernelTrouble, Kill, Start
from tests.unit.sim.watched import TWO, A, B, Watched

LOOKS, LOOK_MS = 40, 500


def made() -> Watched:
    watched = Watched(TWO)
    watched.perform(Attach(A, "one"), Attach(B, "two"))
    watched.wait(15_000)
    assert transports(watched) == [FASTDP, FASTDP]
    return watched


def transports(watched: Watched) -> list[str]:
    return [
        item.by for host in (A, B) for item in watched.world.hosts[host].kernel.observe() if isinstance(item, NextHop)
    ]


def test_fastdp_stays_selected_during_a_long_prober_outage() -> None:
    watched = made()
    watched.perform(KernelTrouble(A, 100, "busy"), EndSleeve(A))
    for _ in range(LOOKS):
        watched.wait(LOOK_MS)
        assert transports(watched) == [FASTDP, FASTDP]
    watched.perform(KernelTrouble(A, 0, "busy"))
    for _ in range(LOOKS):
        watched.wait(LOOK_MS)
        assert transports(watched) == [FASTDP, FASTDP]


def test_failed_path_is_abandoned_in_about_three_seconds_while_probers_run() -> None:
    watched = made()
    watched.perform(Block(A, B, FASTDP))
    watched.wait(3_500)
    assert transports(watched) == [SLEEVE, SLEEVE]
    watched.perform(Block(A, B, SLEEVE))
    watched.wait(3_500)
    # Without another route, the kernels try VXLAN again (`core.mesh.stalled_neighbours`) until the TCP stream is up.
    assert transports(watched) == [FASTDP, FASTDP]
    watched.wait(10_000)
    assert transports(watched) == [SLEEVE, SLEEVE]


def test_sleeve_keeps_forwarding_through_an_agent_outage_and_restart() -> None:
    watched = made()
    watched.perform(Block(A, B, FASTDP), Block(B, A, FASTDP))
    watched.wait(5_000)

    def carries() -> bool:
        numbers = [hop.via for hop in watched.world.hosts[A].kernel.observe() if isinstance(hop, NextHop)]
        return [watched.world.tunnels.sleeve(A, number) is not None for number in numbers] == [True]

    assert transports(watched) == [SLEEVE, SLEEVE]
    watched.perform(Kill(B))
    for _ in range(LOOKS):
        watched.wait(LOOK_MS)
        assert (transports(watched), carries()) == ([SLEEVE, SLEEVE], True)
    watched.perform(Start(B))
    for _ in range(LOOKS):
        watched.wait(LOOK_MS)
        assert (transports(watched), carries()) == ([SLEEVE, SLEEVE], True)
