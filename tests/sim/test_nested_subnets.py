"""Tests that allocations in the whole range stay out of a narrower subnet, through every kind of request."""

import pytest

from core.effects import EmitLog, Send
from core.events import Allocate, AttachRequested
from core.ipam.allocation.outside_waits import WAIT_MS
from core.protocol.messages import Routed, SpaceAsk
from core.replica import Replica
from core.types import address_of, subnet_of
from core.views.problem_list import list_problems
from sim.actions import Action, AllocateAddresses, Attach, CutPower, Expose, HostIndex, Pause
from sim.scenario import HostSpec
from sim.world.names import name_of, netns_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

PRIVATE = subnet_of("10.40.1.0/24")


class Network(SimulatedNetwork):
    """Host a has a database in `PRIVATE`, and b owns only the block that it got for a container in that subnet."""

    def __init__(self, *owners: HostIndex) -> None:
        among = (A, *owners)
        hosts = (HostSpec("a", among=among), HostSpec("b", (A,), ring="observer"), HostSpec("c", (A,), among=among))
        super().__init__(hosts, universe="10.32.0.0/12", kernels=True)
        self.wait(5_000)
        for host, name in ((A, "db"), (B, "app")):
            self.simulation.new_user(self.world.hosts[host], name, is_attached=True)
            self.world.hosts[host].netns.add(netns_of(name))
            request = self.simulation.new_request(self.world.hosts[host], name, "attach")
            event = AttachRequested(request, name, "ethwe", netns_of(name), (f"net:{PRIVATE}",), True, (name_of(name),))
            self.world.apply(self.world.hosts[host], event)
            self.wait(2_000)
        assert self.is_inside()
        self.clear_history()

    def is_inside(self) -> bool:
        """Return whether b's latest container has an address in `PRIVATE`."""
        *_, user = self.simulation.expected.users[B].values()
        (address,) = user.addresses
        return address_of(address) in PRIVATE

    def effects(self) -> list[object]:
        return [effect for _, host, _, effects in self.history if host == B for effect in effects]

    def has_warned(self) -> bool:
        return any(isinstance(effect, EmitLog) and f"inside {PRIVATE}" in effect.text for effect in self.effects())

    def problems(self) -> str:
        host = self.world.hosts[B]
        assert isinstance(host.replica, Replica)
        return "\n".join(item.result for item in list_problems(host.replica.describe(host.clock.at(self.world.now_us))))


@pytest.mark.parametrize("action", [Attach(B, "stranger"), AllocateAddresses(B, ("stranger",)), Expose(B)])
def test_a_host_requests_a_block_outside_the_subnet(action: Action) -> None:
    network = Network()
    network.perform(action)
    network.wait(1_000)
    assert not network.is_inside()
    assert not network.has_warned()
    assert network.problems() == ""


def test_the_request_itself_leaves_out_the_subnet_because_older_donors_do_not_know_it() -> None:
    network = Network()
    network.perform(Attach(B, "stranger"))
    network.wait(1_000)
    messages = [effect.message for effect in network.effects() if isinstance(effect, Send)]
    (ask,) = [message.body for message in messages if isinstance(message, Routed)]
    assert isinstance(ask, SpaceAsk)
    assert ask.hi <= PRIVATE.lo or PRIVATE.hi <= ask.lo


def test_a_donor_grants_outside_the_subnet_when_an_older_host_requests_any_block(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    network = Network()
    donor = network.world.hosts[A]
    # This subnet has the donor's largest free block.
    network.simulation.new_user(donor, "wide", is_attached=False)
    network.simulation.command(donor, "wide", "take", Allocate("wide", "10.32.0.0/13"))
    network.wait(2_000)
    replica = network.world.hosts[C].replica
    assert isinstance(replica, Replica)
    nested = replica.allocator._nested
    monkeypatch.setattr(nested, "outside", lambda lo, hi: ((lo, hi),))
    network.perform(*(AllocateAddresses(C, (f"c{number}",)) for number in range(2)))
    network.wait(2_000)
    addresses = [address for user in network.simulation.expected.users[C].values() for address in user.addresses]
    assert len(addresses) == 2
    assert not any(address_of(address) in subnet_of("10.32.0.0/13") for address in addresses)


def test_a_host_that_is_cut_off_allocates_inside_at_once_and_warns() -> None:
    network = Network()
    network.perform(CutPower(A))
    network.wait(100_000)
    network.perform(Attach(B, "stranger"))
    network.wait(500)
    assert network.is_inside()
    assert network.has_warned()
    assert f"/12 of stranger is inside {PRIVATE}" in network.problems()


def test_a_silent_owner_delays_the_allocation_only_briefly() -> None:
    network = Network()
    network.perform(Pause(A, 25_000), Attach(B, "stranger"))
    network.wait(WAIT_MS - 500)
    assert not network.simulation.expected.users[B]["stranger"].addresses
    network.wait(2_000)
    assert network.is_inside()
    assert network.has_warned()


@pytest.mark.parametrize("silent", [A, C])
def test_a_silent_owner_on_one_side_of_the_subnet_does_not_hide_the_owner_on_the_other(silent: HostIndex) -> None:
    network = Network(C)
    network.perform(Pause(silent, 25_000), Attach(B, "stranger"))
    network.wait(3_000)
    assert not network.is_inside()
