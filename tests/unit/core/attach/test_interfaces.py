"""Tests which parts of a container interface may be in the kernel before its record is on disk."""

from core.effects import Answer, Execute, Persist
from core.events import (
    AttachRequested,
    ContainerGone,
    DetachRequested,
    KernelDumped,
    Persisted,
    RequestCancelled,
)
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
)
from core.types import RequestId
from tests.unit.core.attach.attaching_host import NETNS, Host, replies, without_endpoints
from tests.unit.core.playbook import of


def test_veth_pair_is_created_first_and_configured_without_a_timer_delay() -> None:
    host = Host()
    effects = host.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True))
    (execute,) = of(effects, Execute)
    assert [type(op.object) for op in execute.ops] == [ContainerVeth], "the interface has no address yet and stays down"
    host.process(effects)
    assert ContainerLinkUp("c1", "ethwe", NETNS) in host.kernel.observe()
    assert replies(host) == ["10.32.0.1/24"]


def test_veth_pair_is_removed_if_attach_is_cancelled_before_it_has_an_address() -> None:
    host = Host()
    host.book.is_disk_healthy = False
    host.process(host.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)))
    assert without_endpoints(host.kernel) != host.kernel.observe()
    host.process(host.book.happens(RequestCancelled(RequestId(1))))
    host.settle()
    assert without_endpoints(host.kernel) == host.kernel.observe()


def test_detach_keeps_the_lease_while_the_interface_is_being_recreated() -> None:
    host = Host()
    host.attach()
    repair = host.book.happens(KernelDumped(()))
    assert of(repair, Execute), "the agent recreates the interface"
    effects = host.book.happens(DetachRequested(RequestId(2), "c1", "ethwe", ()))
    assert of(effects, Answer) == []
    assert host.held() == ["10.32.0.1/24"], "the address is about to be added to the interface"


def test_reattach_after_a_quick_restart_waits_for_the_new_record_to_be_saved() -> None:
    host = Host()
    host.attach()
    host.book.is_disk_healthy = False
    persists = of(host.book.happens(ContainerGone("c1")), Persist)
    host.settle()
    attach_request = AttachRequested(RequestId(2), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = host.book.happens(attach_request)
    host.process(effects)
    persists += of(effects, Persist)
    assert len(persists) == 2, "the record is first deleted, then written again"
    host.settle()
    for persist, expected in zip(persists, (1, 2), strict=True):
        assert not any(isinstance(item, ContainerLinkUp) for item in host.kernel.observe()), (
            "the interface does not come up with the old record"
        )
        host.process(host.book.happens(Persisted(persist.ticket)))
        host.settle()
        assert len(replies(host)) == expected
    assert replies(host) == ["10.32.0.1/24", "10.32.0.1/24"]
    assert any(isinstance(item, ContainerLinkUp) for item in host.kernel.observe())


def test_detached_address_is_not_restored_while_the_commit_is_pending() -> None:
    host = Host()
    host.attach("net:default", "192.168.7.7/24")
    host.book.is_disk_healthy = False
    host.detach()
    host.settle()
    addresses_in_kernel = [item.cidr for item in host.kernel.observe() if isinstance(item, ContainerAddress)]
    assert addresses_in_kernel == ["192.168.7.7/24"], "the detached address is not restored from the journal"


def test_an_address_that_returns_at_once_waits_for_the_new_record_to_be_saved() -> None:
    host = Host()
    host.attach("net:default", "192.168.7.7/24")
    host.book.is_disk_healthy = False
    host.detach("192.168.7.7/24")
    host.attach("192.168.7.7/24", number=3)
    addresses_in_kernel = [item.cidr for item in host.kernel.observe() if isinstance(item, ContainerAddress)]
    assert addresses_in_kernel == ["10.32.0.1/24"], "the journal is about to lose the old record with that address"
