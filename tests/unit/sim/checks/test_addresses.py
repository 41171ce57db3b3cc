"""Tests that the simulator detects leaked addresses, and those that a foreign machine uses."""

import pytest

from core.effects import Persist
from core.facts.causes import Cause, Mark, Reason
from core.facts.index import FactIndex
from core.facts.keys import address_key
from core.facts.types import AddressRecord, put
from core.types import Ticket, address_of
from crdt.fact import Change, Origin
from sim.checks.addresses import QUICK_US, ForeignAddressChecks, leaked_addresses
from sim.expected.state import Violation
from tests.unit.sim.agents import commit_of, replica_of
from tests.unit.sim.watched import ONE, A, SimulatedNetwork

ADDRESS = address_of("10.32.0.77")


def lease(cause: Cause, *marks: Mark) -> Change:
    return put(address_key("c1", ADDRESS), AddressRecord(ADDRESS, 24, Reason(cause, marks), 0))


def test_new_lease_violates_i2_only_if_a_probe_could_have_found_the_foreign_machine() -> None:
    host = SimulatedNetwork(ONE).world.hosts[A]
    host.kernel.strangers[ADDRESS] = 0

    def check(change: Change, now_us: int) -> None:
        commit = Persist(Ticket(1), commit_of(host, change), (), True)
        ForeignAddressChecks().applied(host, FactIndex(Origin("", 0)), [commit], now_us)

    check(lease(Cause.ALLOCATE), QUICK_US)
    check(lease(Cause.ALLOCATE, Mark.ADOPTED), QUICK_US + 1)
    with pytest.raises(Violation, match=r"I2: a allocated 10\.32\.0\.77, which a foreign machine uses"):
        check(lease(Cause.ALLOCATE), QUICK_US + 1)


@pytest.mark.parametrize(
    ("cause", "leaks"), [(Cause.ATTACH, ["a still holds 10.32.0.77 for c1, which is gone"]), (Cause.ALLOCATE, [])]
)
def test_lease_without_an_interface_is_a_leak_unless_a_user_allocated_it(cause: Cause, leaks: list[str]) -> None:
    network = SimulatedNetwork(ONE)
    replica = replica_of(network, A)
    replica.facts.preview(lease(cause))
    assert leaked_addresses(network.simulation, network.world.hosts[A], replica) == leaks
