"""Tests attaching and detaching containers: the replicated state, the kernel operations, and when requests complete."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.effects import Answer, DumpKernel, Effect, Execute, Ok, Persist, Refusal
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
    Persisted,
    PersistFailed,
    RequestCancelled,
)
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    KernelObject,
    Op,
    Refused,
    RetryLater,
    Verb,
)
from core.kernel.plan import attachment_of
from core.types import Instant, RequestId, address_of
from sim.world.kernel import FakeKernel
from tests.unit.core.playbook import ME, Playbook, config, of

NETNS = "/run/netns/c1"


class Bench:
    """A replica with a fake kernel."""

    def __init__(self) -> None:
        self.book = Playbook(config(datapath=True))
        self.kernel = FakeKernel()
        self.answers: list[Answer] = []
        self.ops: list[Op] = []
        self.take(self.book.start())
        self.settle()

    def take(self, effects: list[Effect]) -> None:
        self.answers += of(effects, Answer)
        for effect in effects:
            if isinstance(effect, DumpKernel):
                self.take(self.book.happens(KernelDumped(self.kernel.observe())))
            elif isinstance(effect, Execute):
                self.ops += effect.ops
                results = tuple((op, self.kernel.execute(op)) for op in effect.ops)
                self.take(self.book.happens(OpsDone(results)))

    def settle(self) -> None:
        self.book.passes(1_000)
        self.take(self.book.fires("reconcile"))

    def attach(self, *addresses: str, number: int = 1, container: str = "c1", netns: str = NETNS) -> None:
        asked = AttachRequested(RequestId(number), container, "ethwe", netns, addresses, multicast_route=True)
        self.take(self.book.happens(asked))
        self.settle()

    def detach(self, *addresses: str, number: int = 2) -> None:
        self.take(self.book.happens(DetachRequested(RequestId(number), "c1", "ethwe", addresses)))
        self.settle()

    @property
    def record(self) -> AttachmentRecord | None:
        return self.book.replica.facts.get(ME, attachment_key("c1", "ethwe"), AttachmentRecord)

    def held(self) -> list[str]:
        return [str(cidr) for cidr in self.book.replica.allocator.held("c1")]


def without_endpoints(kernel: FakeKernel) -> tuple[KernelObject, ...]:
    return tuple(item for item in kernel.observe() if attachment_of(item) is None)


def replies(bench: Bench) -> list[str]:
    return [reply.text if isinstance(reply := answer.reply, Ok) else f"no: {reply.why}" for answer in bench.answers]


def test_attach_brings_the_interface_up_and_returns_its_address() -> None:
    bench = Bench()
    bench.attach()
    assert replies(bench) == ["10.32.0.1/24"]
    assert any(isinstance(item, ContainerLinkUp) for item in bench.kernel.observe())
    assert bench.held() == ["10.32.0.1/24"]


def test_attach_does_not_complete_before_the_kernel_operations() -> None:
    bench = Bench()
    asked = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = bench.book.happens(asked)
    assert of(effects, Answer) == []
    bench.take(effects)
    assert replies(bench) == ["10.32.0.1/24"]


def test_own_address_announcement_is_not_reported_as_a_foreign_address() -> None:
    """A neighbour advertisement looks like a probe reply, and arrives before the next kernel dump."""
    bench = Bench()
    bench.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True))
    assert bench.record is not None
    for mac, expected in ((bench.record.mac, 0), ("02:de:ad:00:00:01", 1)):
        bench.book.happens(AddressesProbed(1, ((address_of("10.32.0.1"), mac),)))
        ipam = bench.book.replica.describe(Instant(bench.book.now_ms, 0)).ipam
        assert ipam is not None
        assert len(ipam.foreign_addresses) == expected


def test_veth_pair_is_created_first_and_configured_without_a_timer_delay() -> None:
    bench = Bench()
    effects = bench.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True))
    (execute,) = of(effects, Execute)
    assert [type(op.object) for op in execute.ops] == [ContainerVeth], "it has no address, and stays down"
    bench.take(effects)
    assert ContainerLinkUp("c1", "ethwe", NETNS) in bench.kernel.observe()
    assert replies(bench) == ["10.32.0.1/24"]


def test_veth_pair_is_removed_if_attach_is_cancelled_before_it_has_an_address() -> None:
    bench = Bench()
    bench.book.is_disk_well = False
    bench.take(bench.book.happens(AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)))
    assert without_endpoints(bench.kernel) != bench.kernel.observe()
    bench.take(bench.book.happens(RequestCancelled(RequestId(1))))
    bench.settle()
    assert without_endpoints(bench.kernel) == bench.kernel.observe()


def test_repeated_attach_returns_the_same_address_and_can_add_new_ones() -> None:
    bench = Bench()
    bench.attach()
    bench.attach(number=2)
    bench.attach("192.168.7.7/24", number=3)
    assert replies(bench) == ["10.32.0.1/24", "10.32.0.1/24", "192.168.7.7/24"]
    assert bench.record is not None
    assert bench.record.addresses == ("10.32.0.1/24", "192.168.7.7/24")


def test_attachment_timestamp_changes_only_when_the_attachment_changes() -> None:
    bench = Bench()
    bench.book.wall_ms = 1_000
    bench.attach()
    bench.book.wall_ms = 2_000
    bench.attach(number=2)
    assert bench.record is not None
    assert (bench.record.why, bench.record.at_ms) == ("attach", 1_000)
    bench.attach("192.168.7.7/24", number=3)
    assert bench.record.at_ms == 2_000
    bench.book.wall_ms = 3_000
    bench.detach("ip:192.168.7.7/24", number=4)
    assert (bench.record.why, bench.record.at_ms) == ("detach", 3_000)


def test_detaching_the_last_address_removes_the_interface() -> None:
    bench = Bench()
    bench.attach("net:default", "192.168.7.7/24")
    bench.detach()
    assert replies(bench)[1:] == ["10.32.0.1/24"]
    assert bench.held() == []
    bench.detach("ip:192.168.7.7/24", number=3)
    assert replies(bench)[2:] == ["192.168.7.7/24"]
    assert bench.record is None
    assert not any(isinstance(item, ContainerVeth) for item in bench.kernel.observe())


def test_detached_address_is_released_only_after_the_kernel_removes_it() -> None:
    bench = Bench()
    bench.attach()
    bench.take(bench.book.happens(DetachRequested(RequestId(2), "c1", "ethwe", ())))
    assert bench.held() == ["10.32.0.1/24"]
    bench.settle()
    assert bench.held() == []


def test_attach_rejected_by_the_kernel_is_rolled_back_and_returns_advice() -> None:
    bench = Bench()
    refusal = Refused("endpoint: no such file or directory", "start the container first")
    bench.kernel.fail = lambda op: refusal if isinstance(op.object, ContainerVeth) else None
    bench.attach()
    bench.settle()
    assert replies(bench) == ["no: endpoint: no such file or directory; start the container first"]
    assert bench.record is None
    assert bench.held() == []


@pytest.mark.parametrize("is_told_before", [True, False])
def test_kernel_error_for_an_old_namespace_does_not_fail_the_next_attach(is_told_before: bool) -> None:
    bench = Bench()
    bench.attach()
    refusal = Refused("endpoint: no such file or directory", "start the container first")
    # The namespace is deleted, and the kernel dump shows that before the container's exit is reported.
    (lost,) = of(bench.book.happens(KernelDumped(without_endpoints(bench.kernel))), Execute)
    refused = OpsDone(tuple((op, refusal) for op in lost.ops))
    effects = bench.book.happens(refused) if is_told_before else []
    effects += bench.book.happens(ContainerGone("c1"))
    effects += bench.book.happens(AttachRequested(RequestId(2), "c1", "ethwe", "/run/netns/anew", (), True))
    effects += [] if is_told_before else bench.book.happens(refused)
    bench.take(effects)
    bench.settle()
    assert replies(bench) == ["10.32.0.1/24"] * 2
    assert bench.record is not None
    assert bench.record.netns == "/run/netns/anew"


def test_two_attaches_rejected_by_the_kernel_are_both_rolled_back() -> None:
    bench = Bench()
    bench.kernel.fail = lambda op: (
        Refused("endpoint: no such file", "start it") if "endpoint" in op.object.key else None
    )
    for number, container in ((1, "c1"), (2, "c2")):
        asked = AttachRequested(RequestId(number), container, "ethwe", f"/run/netns/{container}", (), True)
        bench.take(bench.book.happens(asked))
    bench.settle()
    assert replies(bench) == ["no: endpoint: no such file; start it"] * 2
    assert bench.held() == []


def test_detach_keeps_the_lease_while_the_interface_is_being_recreated() -> None:
    bench = Bench()
    bench.attach()
    lost = bench.book.happens(KernelDumped(()))
    assert of(lost, Execute), "the agent makes it again"
    asked = bench.book.happens(DetachRequested(RequestId(2), "c1", "ethwe", ()))
    assert of(asked, Answer) == []
    assert bench.held() == ["10.32.0.1/24"], "it is about to be on the interface"


def test_kernel_state_is_dumped_again_after_a_failed_operation() -> None:
    bench = Bench()
    asked = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), True)
    (execute,) = of(bench.book.happens(asked), Execute)
    ops = execute.ops
    for op in ops:
        bench.kernel.execute(op)
    results = tuple((op, RetryLater(100, "no buffer space available")) for op in ops)
    effects = bench.book.happens(OpsDone(results))
    assert of(effects, Answer) == []
    assert of(effects, DumpKernel), "it may have been done all the same"
    bench.take(effects)
    assert replies(bench) == ["10.32.0.1/24"], "as it was"


def test_attach_on_a_full_disk_fails_immediately_and_is_rolled_back() -> None:
    bench = Bench()
    bench.book.is_disk_well = False
    asked = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = bench.book.happens(asked)
    bench.take(effects)
    (persist,) = of(effects, Persist)
    bench.take(bench.book.happens(PersistFailed(persist.ticket, "no space left on device; free some")))
    assert replies(bench) == ["no: cannot save: no space left on device; free some; then try again"]
    bench.settle()
    assert bench.record is None
    assert bench.held() == []
    bench.attach(number=2)
    assert len(bench.answers) == 2, "nor does the next one wait"
    bench.book.is_disk_well = True
    bench.take(bench.book.fires("disk"))
    bench.attach(number=3)
    assert replies(bench)[2] == "10.32.0.1/24"


def test_cancelled_attach_leaves_no_attachment_or_lease() -> None:
    bench = Bench()
    bench.attach("net:10.32.0.0/30", number=7, container="c0")
    for number in range(8, 10):
        bench.attach("net:10.32.0.0/30", number=number, container=f"c{number}")
    waiting = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, ("net:10.32.0.0/30",), multicast_route=True)
    bench.take(bench.book.happens(waiting))
    bench.take(bench.book.happens(RequestCancelled(RequestId(1))))
    bench.settle()
    assert bench.record is None
    assert bench.held() == []


def test_address_of_an_exited_container_is_released_after_a_delay() -> None:
    bench = Bench()
    bench.attach()
    bench.take(bench.book.happens(ContainerGone("c1")))
    bench.settle()
    assert bench.record is None
    assert bench.held() == ["10.32.0.1/24"]
    bench.book.passes(30_000)
    bench.take(bench.book.fires("ipam/gone/c1"))
    assert bench.held() == []


def stray(bench: Bench, *cidrs: str) -> None:
    """Simulate a lost journal: the kernel has an interface of c1 that the new agent has no record of."""
    bench.book = Playbook(config(datapath=True))
    mac = bench.book.replica.interfaces.mac_of(("c1", "ethwe"))
    items = (ContainerVeth("c1", "ethwe", host_ifname("c1", "ethwe"), NETNS, mac, config().mtu),)
    for item in (*items, *(ContainerAddress("c1", "ethwe", NETNS, cidr) for cidr in cidrs)):
        bench.kernel.execute(Op(Verb.CREATE, item))


def test_orphan_interface_is_not_removed_while_its_address_is_reclaimed() -> None:
    bench = Bench()
    stray(bench, "10.32.0.7/24")
    bench.take(bench.book.start())
    assert any(isinstance(item, ContainerVeth) for item in bench.kernel.observe())
    bench.settle()
    assert bench.held() == ["10.32.0.7/24"]
    assert not any(op.verb is Verb.REMOVE for op in bench.ops)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_attach_before_the_first_kernel_dump_keeps_an_existing_interface(is_cancelled: bool) -> None:
    bench = Bench()
    stray(bench, "10.32.0.7/24")
    effects = bench.book.start()
    asked = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects += bench.book.happens(asked)
    if is_cancelled:
        effects += bench.book.happens(RequestCancelled(RequestId(1)))
    bench.take(effects)
    bench.settle()
    assert bench.held() == ["10.32.0.7/24"]
    assert bench.record is not None
    assert bench.record.addresses == ("10.32.0.7/24",)
    assert replies(bench) == ([] if is_cancelled else ["10.32.0.7/24"])


@pytest.mark.parametrize("has_ended_before", [False, True])
def test_removed_container_keeps_its_lease_until_its_interface_is_deleted(
    has_ended_before: bool,
) -> None:
    bench = Bench()
    bench.attach()
    effects = bench.book.happens(ContainerGone("c1")) if has_ended_before else []
    effects += bench.book.happens(ContainerGone("c1", is_removed=True))
    assert bench.held() == ["10.32.0.1/24"], "the interface is still there"
    bench.take(effects)
    bench.settle()
    assert not any(isinstance(item, ContainerVeth) for item in bench.kernel.observe())
    assert bench.held() == []


def test_removed_container_without_an_interface_loses_its_lease_immediately() -> None:
    bench = Bench()
    bench.take(bench.book.happens(CommandReceived(RequestId(1), Allocate("c1", ""))))
    assert bench.held() == ["10.32.0.1/24"]
    bench.take(bench.book.happens(ContainerGone("c1", is_removed=True)))
    assert bench.held() == []


@pytest.mark.parametrize(
    ("container", "netns", "addresses", "words"),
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
    container: str, netns: str, addresses: tuple[str, ...], words: str
) -> None:
    bench = Bench()
    bench.attach(*addresses, container=container, netns=netns)
    assert len(bench.answers) == 1
    assert isinstance(bench.answers[0].reply, Refusal)
    assert words in bench.answers[0].reply.why
    assert bench.record is None


def test_detaching_an_unattached_container_fails() -> None:
    bench = Bench()
    bench.detach()
    assert replies(bench)[0].startswith("no: c1 has no interface ethwe")


def test_reattach_after_a_quick_restart_waits_for_the_new_record_to_be_saved() -> None:
    bench = Bench()
    bench.attach()
    bench.book.is_disk_well = False
    persists = of(bench.book.happens(ContainerGone("c1")), Persist)
    bench.settle()
    asked = AttachRequested(RequestId(2), "c1", "ethwe", NETNS, (), multicast_route=True)
    effects = bench.book.happens(asked)
    bench.take(effects)
    persists += of(effects, Persist)
    assert len(persists) == 2, "first it is forgotten, then written anew"
    bench.settle()
    for persist, expected in zip(persists, (1, 2), strict=True):
        assert not any(isinstance(item, ContainerLinkUp) for item in bench.kernel.observe()), (
            "with the record of before"
        )
        bench.take(bench.book.happens(Persisted(persist.ticket)))
        bench.settle()
        assert len(replies(bench)) == expected
    assert replies(bench) == ["10.32.0.1/24", "10.32.0.1/24"]
    assert any(isinstance(item, ContainerLinkUp) for item in bench.kernel.observe())


def test_detached_address_is_not_restored_while_the_commit_is_pending() -> None:
    bench = Bench()
    bench.attach("net:default", "192.168.7.7/24")
    bench.book.is_disk_well = False
    bench.detach()
    bench.settle()
    shown = [item.cidr for item in bench.kernel.observe() if isinstance(item, ContainerAddress)]
    assert shown == ["192.168.7.7/24"], "what the journal still says is no longer wanted"


def leave(bench: Bench, number: int = 7) -> None:
    bench.take(bench.book.happens(CommandReceived(RequestId(number), Leave())))


def farewell(bench: Bench) -> None:
    """Advance the clock past the time that a reset allows for notifying neighbours."""
    bench.book.passes(10_000)
    bench.take(bench.book.fires("ipam/leave"))


def test_reset_removes_interfaces_before_releasing_their_addresses() -> None:
    bench = Bench()
    bench.attach()
    leave(bench)
    assert bench.record is not None, "the kernel has not let go yet"
    assert bench.held() == ["10.32.0.1/24"]
    bench.settle()
    assert not any(isinstance(item, ContainerVeth) for item in bench.kernel.observe())
    assert bench.record is None
    assert bench.held() == []
    farewell(bench)
    assert replies(bench) == ["10.32.0.1/24", ""]


def test_reset_times_out_and_keeps_leases_if_interfaces_cannot_be_removed() -> None:
    bench = Bench()
    bench.attach()
    bench.kernel.fail = lambda _: RetryLater(100, "busy")
    leave(bench)
    bench.settle()
    farewell(bench)
    (reply,) = replies(bench)[1:]
    assert reply.startswith("no: timed out removing the container interfaces: see 'weave status'")
    assert bench.held() == ["10.32.0.1/24"], "nobody else may have it yet"


def test_reset_rejects_pending_and_new_attach_requests() -> None:
    bench = Bench()
    bench.attach()
    asked = AttachRequested(RequestId(3), "c3", "ethwe", "/run/netns/c3", (), multicast_route=True)
    bench.book.happens(asked)
    leave(bench)
    bench.take(bench.book.happens(replace(asked, request=RequestId(4))))
    assert replies(bench)[1:] == ["no: this host is being reset", "no: this host is being reset"]


def test_containers_can_be_attached_again_after_a_cancelled_reset() -> None:
    bench = Bench()
    bench.attach()
    leave(bench)
    bench.take(bench.book.happens(RequestCancelled(RequestId(7))))
    bench.settle()
    bench.attach(number=4, container="c4")
    assert replies(bench)[1:] == ["10.32.0.1/24"]


def test_address_limit_per_interface_applies_across_attach_requests() -> None:
    bench = Bench()
    first, more = (tuple(f"192.168.{at + index}.1/24" for index in range(40)) for at in (0, 40))
    bench.attach(*first)
    bench.attach(*more, number=2)
    refusal = bench.answers[-1].reply
    assert isinstance(refusal, Refusal)
    assert refusal.why == "too many addresses: 80 (limit 64 per interface)"
    bench.attach(*first, number=3)
    assert isinstance(bench.answers[-1].reply, Ok), "it has them"
