"""Tests which duplicate addresses are not replaced. `tests/sim/test_reinstalled_founder.py` tests those that are."""

from sim.actions import AllocateAddresses, ClaimAddress, ConnectTo, Heal, Reinstall, Split, Start
from sim.scenario import HostSpec
from tests.unit.sim.agents import replica_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork


def test_address_that_a_script_has_configured_is_kept_and_reported_as_a_conflict() -> None:
    hosts = (HostSpec("a"), HostSpec("b", (A,), starts=False), HostSpec("c", (A,), starts=False))
    network = SimulatedNetwork(hosts, ring="consensus", default_init=True, kernels=False, allow=("two-rings",))
    for actions in (
        (AllocateAddresses(A, ("former",)),),
        (Start(B), Start(C), ClaimAddress(B, "old", "10.32.0.2"), AllocateAddresses(C, ("far",))),
        (Split((A,)), Reinstall(A, True), AllocateAddresses(A, ("first", "script"))),
        (Heal(), ConnectTo(A, B)),
    ):
        assert all(network.perform(*actions))
        network.wait(20_000)
    network.wait(60_000)
    allocator = replica_of(network, A).allocator
    assert allocator.ring.ring_id == replica_of(network, B).allocator.ring.ring_id
    assert list(map(str, allocator.held("script"))) == ["10.32.0.2/24"]
    (conflict,) = allocator.describe().conflicts
    assert conflict.startswith("10.32.0.2 is used by")
