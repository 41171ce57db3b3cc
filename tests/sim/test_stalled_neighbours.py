"""Simulates hosts whose processes stall while their kernels keep forwarding."""

from dataclasses import replace
from itertools import permutations

import pytest

from core.facts.types import LinkRecord
from core.kernel.objects import NextHop
from sim.actions import Attach, Pause
from sim.run import Run
from sim.scenario import Scenario, Step
from sim.world.host import Host
from tests.sim.rare import hosts

pytestmark = pytest.mark.nightly("large or long simulations")
STALL_S = 45
STEP_US = 100_000


def settled(count: int, **options) -> Run:
    steps = tuple(Step(5_000, Attach(index, "c")) for index in range(count))
    with_esp = tuple(replace(host, esp=True) for host in hosts(count))
    run = Run(Scenario("stall", with_esp, "10.32.0.0/24", "seed", 6_000, steps, **options))
    run.until(6_000)
    run.world.run(100_000_000)
    for host in run.world.hosts:
        run.world.traffic.broadcast(host, run.world.traffic.plugs(host)[0])
    return run


def lost_frames(run: Run, seconds: float, pairs: list[tuple[Host, Host]], *, broadcasts: bool = False) -> int:
    """Send frames between the containers of some hosts for a while, and return how many were lost."""
    world, traffic, lost = run.world, run.world.traffic, 0
    for _ in range(int(seconds * 1_000_000 / STEP_US)):
        for source, target in pairs:
            plug = traffic.plugs(source)[0]
            lost += not traffic.send(source, plug, traffic.plugs(target)[0].mac).copies
            lost += broadcasts and target.index not in traffic.broadcast(source, plug).arrivals
        world.run(world.now_us + STEP_US)
    return lost


def to_and_from(run: Run, host: Host) -> list[tuple[Host, Host]]:
    return [pair for pair in permutations(run.world.hosts, 2) if host in pair]


@pytest.mark.parametrize("with_sleeve", [True, False])
@pytest.mark.parametrize(
    ("count", "options"),
    [(2, {}), (8, {}), (3, {"password": True}), (3, {"walls": ((0, 2), (2, 0))}), (7, {"sparse": True})],
)
def test_no_frame_is_lost_while_one_host_is_stalled(count: int, options: dict, with_sleeve: bool) -> None:
    run = settled(count, **options)
    pairs = to_and_from(run, run.world.hosts[1]) if count > 3 else list(permutations(run.world.hosts, 2))
    assert lost_frames(run, 10, pairs) == 0
    run.simulation.apply(Pause(1, STALL_S * 1000, with_sleeve))
    assert lost_frames(run, STALL_S, pairs, broadcasts="sparse" not in options) == 0
    assert lost_frames(run, 20, pairs) == 0
    assert all(len(host.replica.mesh.next_hops) == count - 1 for host in run.world.hosts)


def test_stall_of_all_hosts_loses_no_frame_link_or_session() -> None:
    run = settled(4)
    replicas = [host.replica for host in run.world.hosts]
    before = [(replica.facts.version(LinkRecord), replica.mesh.sessions.terminations) for replica in replicas]
    for host in run.world.hosts:
        run.simulation.apply(Pause(host.index, STALL_S * 1000 + host.index * 100, with_sleeve=True))
    assert lost_frames(run, STALL_S + 15, to_and_from(run, run.world.hosts[0])) == 0
    assert [(replica.facts.version(LinkRecord), replica.mesh.sessions.terminations) for replica in replicas] == before


def test_stalled_host_counts_as_unreachable_and_loses_its_path_within_a_minute() -> None:
    run = settled(3)
    observer, stalled, _ = run.world.hosts
    mesh, peer = observer.replica.mesh, stalled.config.peer
    run.simulation.apply(Pause(stalled.index, 100_000, with_sleeve=True))
    assert lost_frames(run, 9, [(observer, stalled)]) == 0
    assert peer not in mesh.next_hops, "DNS and services follow these routes"
    assert lost_frames(run, 32, [(observer, stalled)]) == 0
    assert not mesh.reachable(peer)
    run.world.run(run.world.now_us + 19_500_000)
    assert sum(isinstance(item, NextHop) for item in observer.kernel.observe()) == 1
    assert lost_frames(run, STEP_US / 1e6, [(stalled, observer)]) == 1


@pytest.mark.parametrize("count", [3, 8])
@pytest.mark.parametrize("cuts", [((0, 1), (1, 0)), ((0, 1),), ((1, 0),)])
def test_failed_link_between_running_hosts_is_routed_around_within_four_seconds(
    count: int, cuts: tuple[tuple[int, int], ...]
) -> None:
    run = settled(count)
    for source, target in cuts:
        run.world.network.cut(source, target)
    run.world.tunnels.look()
    run.world.run(run.world.now_us + 3_300_000)
    assert lost_frames(run, 65, list(permutations(run.world.hosts[:2])), broadcasts=True) == 0
