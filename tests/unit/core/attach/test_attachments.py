"""Tests attaching and detaching containers: the replicated state, the kernel operations, and when requests complete."""

from dataclasses import replace

import pytest

from core.effects import Answer, DumpKernel, Execute, Ok, Persist, Refusal
from core.events import (
    AddressesProbed,
    Allocate,
    AttachRequested,
    CommandReceived,
    ContainerGone,
    DetachRequested,
    KernelDumped,
    Leave,
    OpsDone,
    PersistFailed,
    RequestCancelled,
)
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    Op,
    Refused,
    RetryLater,
    Verb,
)
from core.types import Instant, RequestId, address_of
from tests.unit.core.attach.attaching_host import NETNS, Host, replies, without_endpoints
from tests.unit.core.playbook import Playbook, config, of


def test_attach_brings_the_interface_up_and_returns_its_address() -> None:
    host = Host()
    host.attach()
    assert replies(host) == ["10.32.0.1/24"]
    assert any(isinstance(item, ContainerLinkUp) for item in host.kernel.observe())
    assert host.held() == ["10.32.0.1/24"]


def test_attach_does_not_complete_before_the_kernel_operations() -> None:
    host = Host()
    attach_request = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = host.book.happens(attach_request)
    assert of(effects, Answer) == []
    host.process(effects)
    assert replies(host) == ["10.32.0.1/24"]


def test_own_address_announcement_is_not_reported_as_a_foreign_address() -> None:
    """A neighbour advertisement looks like a probe reply, and arrives before the next kernel dump."""
    host = Host()
    host.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True))
    assert host.record is not None
    for mac, expected in ((host.record.mac, 0), ("02:de:ad:00:00:01", 1)):
        host.book.happens(AddressesProbed(1, ((address_of("10.32.0.1"), mac),)))
        ipam = host.book.replica.describe(Instant(host.book.now_ms, 0)).ipam
        assert ipam is not None
        assert len(ipam.foreign_addresses) == expected


def test_repeated_attach_returns_the_same_address_and_can_add_new_ones() -> None:
    host = Host()
    host.attach()
    host.attach(number=2)
    host.attach("192.168.7.7/24", number=3)
    assert replies(host) == ["10.32.0.1/24", "10.32.0.1/24", "192.168.7.7/24"]
    assert host.record is not None
    assert host.record.addresses == ("10.32.0.1/24", "192.168.7.7/24")


def test_attachment_timestamp_changes_only_when_the_attachment_changes() -> None:
    host = Host()
    host.book.wall_ms = 1_000
    host.attach()
    host.book.wall_ms = 2_000
    host.attach(number=2)
    assert host.record is not None
    assert (host.record.why, host.record.at_ms) == ("attach", 1_000)
    host.attach("192.168.7.7/24", number=3)
    assert host.record.at_ms == 2_000
    host.book.wall_ms = 3_000
    host.detach("ip:192.168.7.7/24", number=4)
    assert (host.record.why, host.record.at_ms) == ("detach", 3_000)


def test_detaching_the_last_address_removes_the_interface() -> None:
    host = Host()
    host.attach("net:default", "192.168.7.7/24")
    host.detach()
    assert replies(host)[1:] == ["10.32.0.1/24"]
    assert host.held() == []
    host.detach("ip:192.168.7.7/24", number=3)
    assert replies(host)[2:] == ["192.168.7.7/24"]
    assert host.record is None
    assert not any(isinstance(item, ContainerVeth) for item in host.kernel.observe())


def test_detached_address_is_released_only_after_the_kernel_removes_it() -> None:
    host = Host()
    host.attach()
    host.process(host.book.happens(DetachRequested(RequestId(2), "c1", "ethwe", ())))
    assert host.held() == ["10.32.0.1/24"]
    host.settle()
    assert host.held() == []


def test_attach_rejected_by_the_kernel_is_rolled_back_and_returns_advice() -> None:
    host = Host()
    refusal = Refused("endpoint: no such file or directory", "start the container first")
    host.kernel.fail = lambda op: refusal if isinstance(op.object, ContainerVeth) else None
    host.attach()
    host.settle()
    assert replies(host) == ["no: endpoint: no such file or directory; start the container first"]
    assert host.record is None
    assert host.held() == []


@pytest.mark.parametrize("fails_before_exit", [True, False])
def test_kernel_error_for_an_old_namespace_does_not_fail_the_next_attach(fails_before_exit: bool) -> None:
    host = Host()
    host.attach()
    refusal = Refused("endpoint: no such file or directory", "start the container first")
    # The namespace is deleted, and the kernel dump shows that before the container's exit is reported.
    (repair,) = of(host.book.happens(KernelDumped(without_endpoints(host.kernel))), Execute)
    refused = OpsDone(tuple((op, refusal) for op in repair.ops))
    effects = host.book.happens(refused) if fails_before_exit else []
    effects += host.book.happens(ContainerGone("c1"))
    effects += host.book.happens(AttachRequested(RequestId(2), "c1", "ethwe", "/run/netns/anew", (), True))
    effects += [] if fails_before_exit else host.book.happens(refused)
    host.process(effects)
    host.settle()
    assert replies(host) == ["10.32.0.1/24"] * 2
    assert host.record is not None
    assert host.record.netns == "/run/netns/anew"


def test_two_attaches_rejected_by_the_kernel_are_both_rolled_back() -> None:
    host = Host()
    host.kernel.fail = lambda op: Refused("endpoint: no such file", "start it") if "endpoint" in op.object.key else None
    for number, container in ((1, "c1"), (2, "c2")):
        attach_request = AttachRequested(RequestId(number), container, "ethwe", f"/run/netns/{container}", (), True)
        host.process(host.book.happens(attach_request))
    host.settle()
    assert replies(host) == ["no: endpoint: no such file; start it"] * 2
    assert host.held() == []


def test_kernel_state_is_dumped_again_after_a_failed_operation() -> None:
    host = Host()
    attach_request = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), True)
    (execute,) = of(host.book.happens(attach_request), Execute)
    ops = execute.ops
    for op in ops:
        host.kernel.execute(op)
    results = tuple((op, RetryLater(100, "no buffer space available")) for op in ops)
    effects = host.book.happens(OpsDone(results))
    assert of(effects, Answer) == []
    assert of(effects, DumpKernel), "the operation may have succeeded despite the error"
    host.process(effects)
    assert replies(host) == ["10.32.0.1/24"], "the operation had succeeded"


def test_attach_on_a_full_disk_fails_immediately_and_is_rolled_back() -> None:
    host = Host()
    host.book.is_disk_healthy = False
    attach_request = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = host.book.happens(attach_request)
    host.process(effects)
    (persist,) = of(effects, Persist)
    host.process(host.book.happens(PersistFailed(persist.ticket, "no space left on device; free some")))
    assert replies(host) == ["no: cannot save: no space left on device; free some; then try again"]
    host.settle()
    assert host.record is None
    assert host.held() == []
    host.attach(number=2)
    assert len(host.answers) == 2, "the next request also fails immediately"
    host.book.is_disk_healthy = True
    host.process(host.book.fire_timer("disk"))
    host.attach(number=3)
    assert replies(host)[2] == "10.32.0.1/24"


def test_cancelled_attach_leaves_no_attachment_or_lease() -> None:
    host = Host()
    host.attach("net:10.32.0.0/30", number=7, container="c0")
    for number in range(8, 10):
        host.attach("net:10.32.0.0/30", number=number, container=f"c{number}")
    waiting = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, ("net:10.32.0.0/30",), multicast_route=True)
    host.process(host.book.happens(waiting))
    host.process(host.book.happens(RequestCancelled(RequestId(1))))
    host.settle()
    assert host.record is None
    assert host.held() == []


def test_address_of_an_exited_container_is_released_after_a_delay() -> None:
    host = Host()
    host.attach()
    host.process(host.book.happens(ContainerGone("c1")))
    host.settle()
    assert host.record is None
    assert host.held() == ["10.32.0.1/24"]
    host.book.advance(30_000)
    host.process(host.book.fire_timer("ipam/gone/c1"))
    assert host.held() == []


def create_orphan(host: Host, *cidrs: str) -> None:
    """Simulate a lost journal: the kernel has an interface of c1 that the new agent has no record of."""
    host.book = Playbook(config(datapath=True))
    mac = host.book.replica.interfaces.mac_of(("c1", "ethwe"))
    items = (ContainerVeth("c1", "ethwe", host_ifname("c1", "ethwe"), NETNS, mac, config().mtu),)
    for item in (*items, *(ContainerAddress("c1", "ethwe", NETNS, cidr) for cidr in cidrs)):
        host.kernel.execute(Op(Verb.CREATE, item))


def test_orphan_interface_is_not_removed_while_its_address_is_reclaimed() -> None:
    host = Host()
    create_orphan(host, "10.32.0.7/24")
    host.process(host.book.start())
    assert any(isinstance(item, ContainerVeth) for item in host.kernel.observe())
    host.settle()
    assert host.held() == ["10.32.0.7/24"]
    assert not any(op.verb is Verb.REMOVE for op in host.ops)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_attach_before_the_first_kernel_dump_keeps_an_existing_interface(is_cancelled: bool) -> None:
    host = Host()
    create_orphan(host, "10.32.0.7/24")
    effects = host.book.start()
    attach_request = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects += host.book.happens(attach_request)
    if is_cancelled:
        effects += host.book.happens(RequestCancelled(RequestId(1)))
    host.process(effects)
    host.settle()
    assert host.held() == ["10.32.0.7/24"]
    assert host.record is not None
    assert host.record.addresses == ("10.32.0.7/24",)
    assert replies(host) == ([] if is_cancelled else ["10.32.0.7/24"])


@pytest.mark.parametrize("has_exited", [False, True])
def test_removed_container_keeps_its_lease_until_its_interface_is_deleted(
    has_exited: bool,
) -> None:
    host = Host()
    host.attach()
    effects = host.book.happens(ContainerGone("c1")) if has_exited else []
    effects += host.book.happens(ContainerGone("c1", is_removed=True))
    assert host.held() == ["10.32.0.1/24"], "the interface still exists"
    host.process(effects)
    host.settle()
    assert not any(isinstance(item, ContainerVeth) for item in host.kernel.observe())
    assert host.held() == []


def test_removed_container_without_an_interface_loses_its_lease_immediately() -> None:
    host = Host()
    host.process(host.book.happens(CommandReceived(RequestId(1), Allocate("c1", ""))))
    assert host.held() == ["10.32.0.1/24"]
    host.process(host.book.happens(ContainerGone("c1", is_removed=True)))
    assert host.held() == []


@pytest.mark.parametrize(
    ("container", "netns", "addresses", "error"),
    [
        ("", NETNS, (), "a container name"),
        ("a/b", NETNS, (), "a container name"),
        ("c" * 200, NETNS, (), "a container name"),
        ("c1", "relative", (), "absolute path"),
        ("c1", NETNS, ("nonsense",), "nonsense"),
        ("c1", NETNS, ("net:10.32.0.1/24",), "bits after network prefix"),
        ("c1", NETNS, ("net:172.16.0.0/24",), "out of bounds"),
        ("c1", NETNS, tuple(f"10.32.0.{n}/24" for n in range(1, 66)), "limit 64"),
    ],
)
def test_invalid_attach_request_is_rejected_and_creates_no_attachment(
    container: str, netns: str, addresses: tuple[str, ...], error: str
) -> None:
    host = Host()
    host.attach(*addresses, container=container, netns=netns)
    assert len(host.answers) == 1
    assert isinstance(host.answers[0].reply, Refusal)
    assert error in host.answers[0].reply.why
    assert host.record is None


def test_detaching_an_unattached_container_fails() -> None:
    host = Host()
    host.detach()
    assert replies(host)[0].startswith("no: c1 has no interface ethwe")


def leave(host: Host, number: int = 7) -> None:
    host.process(host.book.happens(CommandReceived(RequestId(number), Leave())))


def expire_reset(host: Host) -> None:
    """Advance the clock past the time that a reset allows for notifying neighbours."""
    host.book.advance(10_000)
    host.process(host.book.fire_timer("ipam/leave"))


def test_reset_removes_interfaces_before_releasing_their_addresses() -> None:
    host = Host()
    host.attach()
    leave(host)
    assert host.record is not None, "the kernel has not removed the interface yet"
    assert host.held() == ["10.32.0.1/24"]
    host.settle()
    assert not any(isinstance(item, ContainerVeth) for item in host.kernel.observe())
    assert host.record is None
    assert host.held() == []
    expire_reset(host)
    assert replies(host) == ["10.32.0.1/24", ""]


def test_reset_times_out_and_keeps_leases_if_interfaces_cannot_be_removed() -> None:
    host = Host()
    host.attach()
    host.kernel.fail = lambda _: RetryLater(100, "busy")
    leave(host)
    host.settle()
    expire_reset(host)
    (reply,) = replies(host)[1:]
    assert reply.startswith("no: timed out removing the container interfaces: see 'weave status'")
    assert host.held() == ["10.32.0.1/24"], "the address must not be reassigned yet"


def test_reset_rejects_pending_and_new_attach_requests() -> None:
    host = Host()
    host.attach()
    attach_request = AttachRequested(RequestId(3), "c3", "ethwe", "/run/netns/c3", (), multicast_route=True)
    host.book.happens(attach_request)
    leave(host)
    host.process(host.book.happens(replace(attach_request, request=RequestId(4))))
    assert replies(host)[1:] == ["no: this host is being reset", "no: this host is being reset"]


def test_containers_can_be_attached_again_after_a_cancelled_reset() -> None:
    host = Host()
    host.attach()
    leave(host)
    host.process(host.book.happens(RequestCancelled(RequestId(7))))
    host.settle()
    host.attach(number=4, container="c4")
    assert replies(host)[1:] == ["10.32.0.1/24"]


def test_address_limit_per_interface_applies_across_attach_requests() -> None:
    host = Host()
    first, more = (tuple(f"192.168.{at + index}.1/24" for index in range(40)) for at in (0, 40))
    host.attach(*first)
    host.attach(*more, number=2)
    refusal = host.answers[-1].reply
    assert isinstance(refusal, Refusal)
    assert refusal.why == "too many addresses: 80 (limit 64 per interface)"
    host.attach(*first, number=3)
    assert isinstance(host.answers[-1].reply, Ok), "addresses that are already attached do not count twice"


def test_detach_keeps_an_address_that_another_interface_of_the_container_has() -> None:
    host = Host()
    host.attach()
    host.process(host.book.happens(AttachRequested(RequestId(3), "c1", "eth1", NETNS, (), multicast_route=False)))
    host.settle()
    host.detach()
    assert replies(host) == ["10.32.0.1/24"] * 3
    assert (host.record, host.held()) == (None, ["10.32.0.1/24"])


def test_one_refusal_of_the_kernel_fails_an_attach() -> None:
    host = Host()
    refusals = iter([Refused("no such process", "start the container first")])
    host.kernel.fail = lambda op: next(refusals, None) if isinstance(op.object, ContainerVeth) else None
    host.attach()
    host.settle()
    assert replies(host) == ["no: no such process; start the container first"]
