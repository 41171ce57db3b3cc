"""Tests what only the fake kernel does. `tests/kernel/test_driver_contract.py` compares the rest with the driver."""

from core.kernel.objects import Bridge, ContainerVeth, Done, Op, RetryLater, Verb
from core.kernel.scope import Part
from sim.world.kernel import FakeKernel

BRIDGE = Bridge("weave", "02:00:00:00:00:01", 1376)
VETH = ContainerVeth("c1", "ethwe", "vethwepl1", "/run/netns/c1", "02:00:00:00:00:07", 1376)


def test_operation_with_an_injected_failure_is_not_executed() -> None:
    failure = RetryLater(100, "busy")
    kernel = FakeKernel(fail=lambda op: failure if op.object == VETH else None)
    assert [kernel.execute(Op(Verb.CREATE, item)) for item in (BRIDGE, VETH)] == [Done(), failure]
    assert kernel.observe() == (BRIDGE,)


def test_out_of_band_change_is_tracked_until_the_agent_has_dumped_and_repaired_it() -> None:
    kernel = FakeKernel()
    kernel.leave_behind((VETH, BRIDGE))
    kernel.lose(VETH)
    kernel.dump(Part(("vethwepl2",)))
    assert kernel.meddled == {("c1", "ethwe"): False}
    kernel.dump()
    assert kernel.meddled == {("c1", "ethwe"): True}
    kernel.execute(Op(Verb.CREATE, VETH))
    assert kernel.meddled == {}
