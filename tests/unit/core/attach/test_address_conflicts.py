"""Tests which host keeps an IP address that several hosts have assigned, in any order and across partitions."""

from __future__ import annotations

import random

import pytest

from core.attach.address_conflicts import PROBE, RESUME, RESUMED_MS, TIMER, AddressConflicts
from core.config import Config
from core.context import Context, FixedNetwork
from core.effects import ProbeAddresses, SetTimer
from core.events import AddressesProbed
from core.facts.index import FactIndex
from core.facts.keys import attachment_key, turn_key
from core.facts.types import AttachmentRecord, TurnRecord, gone, put
from core.types import PeerName, address_of
from crdt.fact import Change, Fact, Origin
from crdt.store import Store

A, B = (PeerName(f"02:00:00:00:00:0{number}") for number in (1, 2))
CIDR, ADDRESS = "10.2.1.7/24", address_of("10.2.1.7")
WEB = ("web", "ethwe")


class Host:
    """The address conflict state of one host."""

    def __init__(self, name: PeerName) -> None:
        self.name = name
        self.context = Context(Config(peer=name, nickname=name), Store(), FactIndex(Origin(name, 1)), random.Random(0))
        self.context.network = self.network = FixedNetwork()
        self.conflicts = AddressConflicts(self.context)

    def attach(self, container: str = "web") -> None:
        self.conflicts.assigned((container, "ethwe"), ADDRESS)
        record = AttachmentRecord("", (CIDR,), "/n", True, "attach", 0)
        self.context.write(put(attachment_key(container, "ethwe"), record))
        self.conflicts.facts_changed()

    def detach(self) -> None:
        self.conflicts.release((ADDRESS,))
        self.context.write(gone(attachment_key(*WEB), AttachmentRecord))
        self.conflicts.facts_changed()

    def hear(self, other: Host) -> None:
        """Receive all facts that another host has written."""
        changes: dict[str, Change] = {change.key: change for change in other.context.changes}
        facts = tuple(Fact(1, change.key, change.kind, change.body) for change in changes.values())
        self.context.facts.absorb(Origin(other.name, 1), facts)
        self.conflicts.facts_changed()

    @property
    def has_it(self) -> bool:
        return not self.conflicts.rival(WEB, ADDRESS)


def meet(one: Host, other: Host) -> None:
    one.hear(other)
    other.hear(one)


@pytest.mark.parametrize(("first", "second"), [(A, B), (B, A)])
def test_later_assignment_wins_while_the_first_host_is_unreachable(first: PeerName, second: PeerName) -> None:
    old, new = Host(first), Host(second)
    old.attach()
    new.hear(old)
    new.attach()
    assert old.has_it, "it knows of nothing"
    meet(old, new)
    assert (old.has_it, new.has_it) == (False, True)
    new.detach()
    meet(old, new)
    assert old.has_it


def test_reachable_host_keeps_its_address_only_if_it_answers_probes() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.hear(old)
    new.network.reached = frozenset((B,))
    new.attach()
    assert ProbeAddresses(PROBE, (ADDRESS,)) in new.context.effects
    new.conflicts.probed(AddressesProbed(PROBE, ((ADDRESS, "02:00:00:00:00:99"),)))
    meet(old, new)
    assert (old.has_it, new.has_it) == (True, False)
    new.conflicts.timer(TIMER)
    new.conflicts.probed(AddressesProbed(PROBE, ()))
    meet(old, new)
    assert (old.has_it, new.has_it) == (False, True)
    new.conflicts.probed(AddressesProbed(PROBE, ((ADDRESS, "02:00:00:00:00:99"),)))
    meet(old, new)
    assert (old.has_it, new.has_it) == (True, False), "he was only slow"


def test_restarted_agent_resumes_probing_for_a_contested_address() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.hear(old)
    new.network.reached = frozenset((B,))
    new.attach()
    meet(old, new)
    heir = Host(A)
    heir.hear(old)
    for change in new.context.changes:
        heir.context.write(change)
    heir.conflicts.facts_changed()
    assert not heir.has_it
    assert SetTimer(RESUME, RESUMED_MS) in heir.context.effects
    assert ProbeAddresses(PROBE, (ADDRESS,)) not in heir.context.effects, "the other may not be within reach yet"
    heir.conflicts.timer(RESUME)
    assert ProbeAddresses(PROBE, (ADDRESS,)) in heir.context.effects
    heir.conflicts.probed(AddressesProbed(PROBE, ()))
    meet(old, heir)
    assert (old.has_it, heir.has_it) == (False, True)


def test_restarted_agent_does_not_probe_for_an_address_it_has_lost() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.hear(old)
    new.network.reached = frozenset((B,))
    new.attach()
    old.detach()
    meet(old, new)
    assert new.has_it, "it was waiting for that"
    old.hear(new)
    old.attach()
    meet(old, new)
    assert (old.has_it, new.has_it) == (True, False), "to the other, it was out of reach"
    heir = Host(A)
    heir.hear(old)
    for change in new.context.changes:
        heir.context.write(change)
    heir.conflicts.facts_changed()
    assert not heir.has_it
    assert not [effect for effect in heir.context.effects if isinstance(effect, SetTimer)]


def test_lowest_peer_name_wins_concurrent_assignments_of_an_address() -> None:
    one, other = Host(A), Host(B)
    one.attach()
    other.attach()
    meet(one, other)
    assert (one.has_it, other.has_it) == (True, False)


def test_last_attached_container_wins_a_conflict_on_one_host() -> None:
    host = Host(A)
    host.attach("web")
    host.attach("blog")
    host.attach("blog")
    assert not host.has_it
    assert host.conflicts.rival(WEB, ADDRESS) == "blog"
    assert not host.conflicts.rival(("blog", "ethwe"), ADDRESS)
    host.attach("web")
    assert host.has_it


def test_invalid_facts_from_a_peer_do_not_win_an_address_conflict() -> None:
    host = Host(A)
    host.attach()
    record = AttachmentRecord("", ("nonsense", "10.2.1.7/99", CIDR), "/n", True, "attach", 0)
    changes = (put(attachment_key(*WEB), record), put("turn/nonsense", TurnRecord(9, "")))
    changes += (put(turn_key(ADDRESS), TurnRecord(-1, "")),)
    facts = tuple(Fact(1, change.key, change.kind, change.body) for change in changes)
    host.context.facts.absorb(Origin(B, 1), facts)
    host.conflicts.facts_changed()
    assert host.has_it
