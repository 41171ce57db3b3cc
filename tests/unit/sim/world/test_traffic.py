"""Tests the model of the neighbour caches of containers."""

from sim.actions import Attach
from sim.world.traffic import DELAY_US, PROBES_US, REACHABLE_US
from tests.unit.sim.watched import ONE, A, SimulatedNetwork


class Neighbours:
    """Two containers on one host. The first has resolved the second, which then disappears."""

    def __init__(self) -> None:
        network = SimulatedNetwork(ONE)
        network.perform(Attach(A, "c1"), Attach(A, "c2"))
        network.wait(2_000)
        self.world, self.host = network.world, network.world.hosts[A]
        self.plug, self.other = self.world.traffic.plugs(self.host)
        assert self.mac_after(0) == self.other.mac
        self.host.kernel.lose(*self.host.kernel.using("10.32.0.2"))

    def mac_after(self, span_us: int) -> str:
        # Only the clock advances, so that the agent cannot restore the address.
        self.world.now_us += span_us
        return self.world.traffic.neighbours.look_up(self.host, self.plug, "10.32.0.2")


def test_stale_entry_is_used_until_its_probes_have_failed() -> None:
    neighbours = Neighbours()
    assert neighbours.mac_after(10 * REACHABLE_US[1]) == neighbours.other.mac
    assert neighbours.mac_after(DELAY_US + PROBES_US - 1) == neighbours.other.mac
    assert neighbours.mac_after(1) == ""


def test_announcement_updates_an_existing_entry_but_creates_none() -> None:
    neighbours = Neighbours()
    traffic, mac = neighbours.world.traffic, "02:00:00:00:00:77"
    trace = traffic.broadcast(neighbours.host, neighbours.other)
    for ip in ("10.32.0.2", "10.32.0.3"):
        traffic.neighbours.announced(trace, mac, ip)
    assert neighbours.mac_after(0) == mac
    assert traffic.neighbours.look_up(neighbours.host, neighbours.plug, "10.32.0.3") == ""
