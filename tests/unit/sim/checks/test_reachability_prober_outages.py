"""Simulates long outages of a host's path-probing (sleeve) process, with VXLAN either working or blocked."""

from core.kernel.objects import FASTDP, SLEEVE, NextHop
from sim.actions import Attach, Block, FailKernelOperations, Kill, KillSleeve, Start
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork

CHECKS, CHECK_INTERVAL_MS = 40, 500


def connected_network() -> SimulatedNetwork:
    network = SimulatedNetwork(TWO)
    network.perform(Attach(A, "one"), Attach(B, "two"))
    network.wait(15_000)
    assert transports(network) == [FASTDP, FASTDP]
    return network


def transports(network: SimulatedNetwork) -> list[str]:
    return [
        item.by for host in (A, B) for item in network.world.hosts[host].kernel.observe() if isinstance(item, NextHop)
    ]


def test_fastdp_stays_selected_during_a_long_prober_outage() -> None:
    network = connected_network()
    network.perform(FailKernelOperations(A, 100, "busy"), KillSleeve(A))
    for _ in range(CHECKS):
        network.wait(CHECK_INTERVAL_MS)
        assert transports(network) == [FASTDP, FASTDP]
    network.perform(FailKernelOperations(A, 0, "busy"))
    for _ in range(CHECKS):
        network.wait(CHECK_INTERVAL_MS)
        assert transports(network) == [FASTDP, FASTDP]


def test_failed_path_is_abandoned_in_about_three_seconds_while_probers_run() -> None:
    network = connected_network()
    network.perform(Block(A, B, FASTDP))
    network.wait(3_500)
    assert transports(network) == [SLEEVE, SLEEVE]
    network.perform(Block(A, B, SLEEVE))
    network.wait(3_500)
    # Without another route, the kernels try VXLAN again (`core.mesh.routing.stalled_neighbours`) until the TCP stream
    # is up.
    assert transports(network) == [FASTDP, FASTDP]
    network.wait(10_000)
    assert transports(network) == [SLEEVE, SLEEVE]


def test_sleeve_keeps_forwarding_through_an_agent_outage_and_restart() -> None:
    network = connected_network()
    network.perform(Block(A, B, FASTDP), Block(B, A, FASTDP))
    network.wait(5_000)

    def sleeve_forwards() -> bool:
        numbers = [hop.via for hop in network.world.hosts[A].kernel.observe() if isinstance(hop, NextHop)]
        return [network.world.tunnels.sleeve(A, number) is not None for number in numbers] == [True]

    assert transports(network) == [SLEEVE, SLEEVE]
    network.perform(Kill(B))
    for _ in range(CHECKS):
        network.wait(CHECK_INTERVAL_MS)
        assert (transports(network), sleeve_forwards()) == ([SLEEVE, SLEEVE], True)
    network.perform(Start(B))
    for _ in range(CHECKS):
        network.wait(CHECK_INTERVAL_MS)
        assert (transports(network), sleeve_forwards()) == ([SLEEVE, SLEEVE], True)
