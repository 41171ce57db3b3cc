"""Tests that an interface does not come up without its network policy when a repair recreates its veth pair."""

from dataclasses import replace

from core.kernel.objects import Bridge, ContainerAddress, ContainerLinkUp, ContainerVeth
from core.kernel.plan import plan
from core.kernel.policy_objects import PolicyPort
from sim.world.kernel import FakeKernel

NETNS = "/run/netns/web"
BRIDGE = Bridge("weave", "02:00:00:00:00:01", 1376)
VETH = ContainerVeth("web", "ethwe", "vethwepl1", NETNS, "02:00:00:00:01:01", 1376)
POLICY = PolicyPort("web", "ethwe", "vethwepl1", 1, 2, ("10.32.0.1",))
UP = ContainerLinkUp("web", "ethwe", NETNS)
DESIRED = (BRIDGE, VETH, ContainerAddress("web", "ethwe", NETNS, "10.32.0.1/12"), POLICY, UP)


def test_the_policy_is_written_again_if_the_veth_pair_may_have_been_deleted_unnoticed() -> None:
    kernel = FakeKernel()
    kernel.leave_behind([BRIDGE])
    cached = (BRIDGE, replace(VETH, mtu=1200), POLICY)
    ops = plan(DESIRED, cached, may_remove=True)
    assert ops[-1].object == UP
    for op in ops[:-1]:
        kernel.execute(op)
    assert POLICY in kernel.observe()


def test_mtu_change_on_a_running_interface_does_not_rewrite_its_policy() -> None:
    observed = (replace(item, mtu=1200) if item == VETH else item for item in DESIRED)
    assert [op.object for op in plan(DESIRED, observed, may_remove=True)] == [VETH]
