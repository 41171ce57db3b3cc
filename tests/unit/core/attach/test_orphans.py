"""Tests orphans (container interfaces that the agent has no record of): they are adopted, or removed with a reason."""

import random
from collections.abc import Iterator
from dataclasses import replace

from core.attach.orphans import WHY, Callback, Orphans
from core.config import Config
from core.context import Context
from core.effects import EmitLog
from core.events import ContainerGone, KernelDumped, Persisted
from core.facts.index import FactIndex
from core.facts.keys import attachment_key, interface_key
from core.facts.types import AttachmentRecord, InterfaceRecord
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    KernelObject,
    LibnetworkVeth,
)
from core.kernel.plan import AttachmentId
from core.types import Cidr, PeerName, Ticket, cidr_of
from crdt.fact import Origin
from crdt.store import Store

MAC = "02:00:00:00:00:01"
ME = PeerName("02:00:00:00:00:aa")


def interface(container: str, *cidrs: str, mac: str = MAC, is_multicast: bool = False) -> tuple[KernelObject, ...]:
    location = (container, "ethwe", f"/run/netns/{container}")
    route = (ContainerRoute(*location, "224.0.0.0/4"),) if is_multicast else ()
    return (
        ContainerVeth(container, "ethwe", f"vethwepl{container}", location[2], mac, 1376),
        *(ContainerAddress(*location, cidr) for cidr in cidrs),
        ContainerLinkUp(*location),
        *route,
    )


class Harness:
    """The orphan component, with a stub allocator whose responses the test controls."""

    def __init__(self, *known: str, datapath: bool = True) -> None:
        self.context = Context(
            Config(ME, "h", datapath=datapath), Store(), FactIndex(Origin(ME, 1)), random.Random("x")
        )
        self.claims: dict[str, tuple[str, tuple[Cidr, ...], Callback]] = {}
        self.cancelled: list[str] = []
        self.changes = 0
        self.known = known
        self.context.kernel = self
        self.observed = None
        self.saved: tuple[AttachmentId, ...] = ()
        self.orphans = Orphans(self.context, self, self, self, self)

    def claim_in_use(self, key: str, ident: str, cidrs: tuple[Cidr, ...], callback: Callback, why: str) -> None:
        assert not self.context.has_claimed, "an orphan's address could otherwise be allocated before it is reclaimed"
        assert why == WHY
        self.claims[key] = (ident, cidrs, callback)

    def cancel_wait(self, key: str) -> None:
        self.cancelled.append(key)

    def complete_claim(self, key: str, why: str = "") -> None:
        _, cidrs, callback = self.claims[key]
        callback(why or cidrs)

    def record(self, container: str) -> AttachmentRecord | None:
        return self.context.facts.get(ME, attachment_key(container, "ethwe"), AttachmentRecord)

    def mac_of(self, _attachment_id: AttachmentId) -> str:
        return MAC

    def is_known(self, attachment_id: AttachmentId) -> bool:
        return attachment_id[0] in self.known

    def records(self, attachment_ids: tuple[AttachmentId, ...]) -> Iterator[tuple[str, str, None]]:
        return ((*attachment_id, None) for attachment_id in attachment_ids if attachment_id in self.saved)

    def dirty(self, *owners: AttachmentId, is_awaited: bool = False) -> None:
        self.changes += 1

    def dumped(self, objects: tuple[KernelObject, ...]) -> None:
        self.orphans.kernel_dumped(KernelDumped(objects))

    def objects(self) -> tuple[KernelObject, ...]:
        return tuple(self.orphans.objects())

    def container_exited(self, container: str) -> None:
        self.orphans.container_gone(ContainerGone(container))


def test_orphan_is_adopted_as_an_attachment_after_its_addresses_are_claimed() -> None:
    harness, objects = Harness(), interface("a", "10.32.0.1/12", "fd00::1/64", is_multicast=True)
    harness.dumped(objects)
    assert not harness.context.has_claimed
    harness.orphans.facts_changed()
    assert harness.claims["stray/a/ethwe"][:2] == ("a", (cidr_of("10.32.0.1/12"), cidr_of("fd00::1/64")))
    assert harness.objects() == objects, "the interface is unchanged while the claim is pending"
    harness.complete_claim("stray/a/ethwe")
    record = harness.record("a")
    assert record == AttachmentRecord(MAC, ("10.32.0.1/12", "fd00::1/64"), "/run/netns/a", True, WHY.stored, 0)
    assert harness.objects() == objects, "the interface stays an orphan until the record is committed"
    harness.saved = (("a", "ethwe"),)
    harness.orphans.persisted(Persisted(Ticket(1)))
    assert harness.objects() == ()


def test_adopted_orphan_keeps_its_routes_and_bandwidth_limits() -> None:
    harness, (pair, *rest) = Harness(), interface("a", "10.32.0.1/12")
    assert isinstance(pair, ContainerVeth)
    limits = (8_000_000, 524_288, 0, 0)
    route = ContainerRoute("a", "ethwe", "/run/netns/a", "0.0.0.0/0", "10.32.0.9")
    harness.dumped((replace(pair, limits=limits), *rest, route))
    harness.orphans.facts_changed()
    harness.complete_claim("stray/a/ethwe")
    settings = harness.context.facts.get(ME, interface_key("a", "ethwe"), InterfaceRecord)
    assert settings == InterfaceRecord("", ("0.0.0.0/0 10.32.0.9",), 0, limits)
    record = harness.record("a")
    assert record is not None
    assert not record.multicast_route


def test_adopted_orphan_still_belongs_to_its_runtime() -> None:
    harness, (pair, *rest) = Harness(), interface("a", "10.32.0.1/12")
    assert isinstance(pair, ContainerVeth)
    harness.dumped((replace(pair, is_runtime_owned=True), *rest))
    harness.orphans.facts_changed()
    harness.complete_claim("stray/a/ethwe")
    settings = harness.context.facts.get(ME, interface_key("a", "ethwe"), InterfaceRecord)
    assert settings == InterfaceRecord("", (), 0, (), is_runtime_owned=True)


def test_an_orphan_whose_address_belongs_to_another_host_is_removed_and_logged() -> None:
    harness = Harness()
    harness.dumped(interface("a", "10.32.0.1/12"))
    harness.orphans.facts_changed()
    before = harness.changes
    harness.complete_claim("stray/a/ethwe", "address 10.32.0.1 is already owned by b")
    assert (harness.record("a"), harness.objects(), harness.changes) == (None, (), before + 1)
    notes = [effect.text for effect in harness.context.effects if isinstance(effect, EmitLog)]
    assert "ethwe of a with 10.32.0.1/12" in notes[0]
    assert "already owned by b" in notes[0]
    assert harness.context.marks["strays.refused"] == 1


def test_known_foreign_and_addressless_interfaces_are_not_orphans() -> None:
    harness = Harness("a")
    interfaces = (
        *interface("a", "10.32.0.1/12"),
        *interface("b", "10.32.0.2/12", mac="02:77:00:00:00:01"),
        *interface("c"),
    )
    harness.dumped(interfaces)
    harness.orphans.facts_changed()
    assert (harness.claims, harness.objects(), harness.context.has_claimed) == ({}, (), True)


def test_orphans_come_only_from_the_first_dump_and_are_dropped_when_deleted() -> None:
    harness = Harness()
    harness.dumped((*interface("a", "10.32.0.1/12"), *interface("b", "10.32.0.2/12")))
    harness.orphans.facts_changed()
    harness.dumped((*interface("a", "10.32.0.1/12"), *interface("c", "10.32.0.3/12")))
    assert (list(harness.claims), harness.cancelled) == (["stray/a/ethwe", "stray/b/ethwe"], ["stray/b/ethwe"])
    assert harness.objects() == interface("a", "10.32.0.1/12")


def test_host_without_a_datapath_does_not_wait_for_orphan_claims() -> None:
    assert Harness(datapath=False).context.has_claimed


def test_orphaned_libnetwork_veth_is_adopted_without_an_address_claim() -> None:
    pair = LibnetworkVeth("e1", "ethwe", "vethwepl1", "vethwepg1", "02:57:0a:20:00:01", 1376, ("10.32.0.1/12",))
    bare = replace(pair, container="e2", host_ifname="vethwepl2", addresses=())
    harness = Harness("known")
    harness.dumped((pair, bare, replace(pair, container="known", host_ifname="vethwepl3")))
    harness.orphans.facts_changed()
    assert not harness.claims
    assert harness.objects() == (pair, bare)
    for item in (pair, bare):
        record = harness.record(item.container)
        assert record is not None
        assert (record.mac, record.addresses, record.netns) == (item.mac, item.addresses, "")
    assert harness.record("known") is None


def test_interface_of_an_exited_container_is_not_an_orphan() -> None:
    objects = (*interface("a", "10.32.0.1/12"), *interface("b", "10.32.0.2/12"), *interface("c", "10.32.0.3/12"))
    harness = Harness()
    harness.container_exited("a")
    harness.dumped(objects)
    harness.container_exited("b")
    harness.orphans.facts_changed()
    assert list(harness.claims) == ["stray/c/ethwe"]
    harness.complete_claim("stray/c/ethwe")
    harness.container_exited("c")
    assert not harness.objects()
