"""Tests that a working sleeve outlasts a control connection that has become silent, but not for long."""

from dataclasses import replace

import pytest

from core.kernel.objects import SLEEVE, STREAM, Tunnel
from core.mesh.connections.sessions import HOLD_MS
from sim.actions import Attach, Block, Kill, Lock, Pause, RestartNat, Revoke, Start
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

pytestmark = pytest.mark.system
SERVER_AND_HOME = (HostSpec("server"), *(HostSpec(name, (A,), behind_nat=True, lan="home") for name in ("b", "c")))
STEP_MS = 200


def attached(hosts: tuple[HostSpec, ...], *, offset_ms: int = 0, **fields: object) -> SimulatedNetwork:
    """Return hosts with a container each. The server's heartbeats are `offset_ms` later than the others'."""
    network = SimulatedNetwork(hosts, password=True, **fields)
    network.wait(offset_ms)
    network.perform(Kill(A), Start(A), *(Attach(host.index, "c") for host in network.world.hosts))
    network.wait(40_000)
    return network


def passes(network: SimulatedNetwork, one: int, other: int) -> bool:
    """Return whether frames pass in both directions between the containers of two hosts."""
    traffic, ends = network.world.traffic, [network.world.hosts[index] for index in (one, other)]
    pairs = (ends, ends[::-1])
    return all(traffic.send(near, traffic.plugs(near)[0], traffic.plugs(far)[0].mac).copies for near, far in pairs)


def has_tunnel(network: SimulatedNetwork, peer: int) -> bool:
    objects = network.world.hosts[A].kernel.observe()
    return any(isinstance(item, Tunnel) and item.peer == peer_name(peer) for item in objects)


@pytest.mark.parametrize("offset_ms", [1_000, 6_000])
@pytest.mark.parametrize(("count", "esp"), [(2, False), (2, True), (3, False)])
def test_no_frame_is_lost_after_a_nat_has_forgotten_its_mappings(count: int, esp: bool, offset_ms: int) -> None:
    for delay_ms in (0, 5_000):
        network = attached(tuple(replace(spec, esp=esp) for spec in SERVER_AND_HOME[:count]), offset_ms=offset_ms)
        network.wait(delay_ms)
        network.perform(*map(RestartNat, (B, C)[: count - 1]))
        for _ in range(60_000 // STEP_MS):
            assert all(passes(network, A, home) for home in range(1, count)), network.now_ms
            network.wait(STEP_MS)
        assert network.links(A) == count - 1


def with_hung_agent() -> SimulatedNetwork:
    """Return a network in which b's agent has hung for 41 s, while its sleeve process runs."""
    network = attached(SERVER_AND_HOME[:2], host_keys=True, core=(A,))
    network.perform(Lock(A))
    network.wait(10_000)
    network.perform(Pause(B, 200_000))
    network.wait(41_000)
    assert passes(network, A, B)
    return network


def test_hung_agent_is_unreachable_after_the_timeout_and_its_sleeve_is_kept_for_a_minute() -> None:
    network = with_hung_agent()
    assert not network.world.hosts[A].replica.mesh.reachable(peer_name(B))
    network.wait(HOLD_MS - 41_000 + STEP_MS)
    assert not has_tunnel(network, B)


def test_link_is_removed_as_soon_as_its_probes_fail() -> None:
    network = with_hung_agent()
    network.perform(Block(A, B, SLEEVE), Block(A, B, STREAM))
    network.wait(3_500)
    assert not has_tunnel(network, B)


def test_revocation_removes_the_link_at_once() -> None:
    network = with_hung_agent()
    assert network.perform(Revoke(A, B)) == [True]
    network.wait(STEP_MS)
    assert not has_tunnel(network, B)
