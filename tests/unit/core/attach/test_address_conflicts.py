"""Tests which host keeps an IP address that several hosts have assigned, in any order and across partitions."""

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
        self.conflicts.release(WEB, (ADDRESS,))
        self.context.write(gone(attachment_key(*WEB), AttachmentRecord))
        self.conflicts.facts_changed()

    def receive_facts(self, other: Host) -> None:
        """Receive all facts that another host has written."""
        changes: dict[str, Change] = {change.key: change for change in other.context.changes}
        facts = tuple(Fact(1, change.key, change.kind, change.body) for change in changes.values())
        self.context.facts.absorb(Origin(other.name, 1), facts)
        self.conflicts.facts_changed()

    @property
    def has_address(self) -> bool:
        return not self.conflicts.rival(WEB, ADDRESS)


def exchange_facts(host_a: Host, other: Host) -> None:
    host_a.receive_facts(other)
    other.receive_facts(host_a)


@pytest.mark.parametrize(("first", "second"), [(A, B), (B, A)])
def test_later_assignment_wins_while_the_first_host_is_unreachable(first: PeerName, second: PeerName) -> None:
    old, new = Host(first), Host(second)
    old.attach()
    new.receive_facts(old)
    new.attach()
    assert old.has_address, "the first host has not learned of the conflict"
    exchange_facts(old, new)
    assert (old.has_address, new.has_address) == (False, True)
    new.detach()
    exchange_facts(old, new)
    assert old.has_address


def test_reachable_host_keeps_its_address_only_if_it_answers_probes() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.receive_facts(old)
    new.network.reached = frozenset((B,))
    new.attach()
    assert ProbeAddresses(PROBE, (ADDRESS,)) in new.context.effects
    new.conflicts.probed(AddressesProbed(PROBE, ((ADDRESS, "02:00:00:00:00:99"),)))
    exchange_facts(old, new)
    assert (old.has_address, new.has_address) == (True, False)
    new.conflicts.timer(TIMER)
    new.conflicts.probed(AddressesProbed(PROBE, ()))
    exchange_facts(old, new)
    assert (old.has_address, new.has_address) == (False, True)
    new.conflicts.probed(AddressesProbed(PROBE, ((ADDRESS, "02:00:00:00:00:99"),)))
    exchange_facts(old, new)
    assert (old.has_address, new.has_address) == (True, False), (
        "a late probe reply returns the address to the first host"
    )


def test_restarted_agent_resumes_probing_for_a_contested_address() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.receive_facts(old)
    new.network.reached = frozenset((B,))
    new.attach()
    exchange_facts(old, new)
    restarted = Host(A)
    restarted.receive_facts(old)
    for change in new.context.changes:
        restarted.context.write(change)
    restarted.conflicts.facts_changed()
    assert not restarted.has_address
    assert SetTimer(RESUME, RESUMED_MS) in restarted.context.effects
    assert ProbeAddresses(PROBE, (ADDRESS,)) not in restarted.context.effects, "the other host may not be reachable yet"
    restarted.conflicts.timer(RESUME)
    assert ProbeAddresses(PROBE, (ADDRESS,)) in restarted.context.effects
    restarted.conflicts.probed(AddressesProbed(PROBE, ()))
    exchange_facts(old, restarted)
    assert (old.has_address, restarted.has_address) == (False, True)


def test_restarted_agent_does_not_probe_for_an_address_it_has_lost() -> None:
    old, new = Host(B), Host(A)
    old.attach()
    new.receive_facts(old)
    new.network.reached = frozenset((B,))
    new.attach()
    old.detach()
    exchange_facts(old, new)
    assert new.has_address, "the waiting host gets the released address"
    old.receive_facts(new)
    old.attach()
    exchange_facts(old, new)
    assert (old.has_address, new.has_address) == (True, False), (
        "the later assignment wins, because its host could not reach the other"
    )
    restarted = Host(A)
    restarted.receive_facts(old)
    for change in new.context.changes:
        restarted.context.write(change)
    restarted.conflicts.facts_changed()
    assert not restarted.has_address
    assert not [effect for effect in restarted.context.effects if isinstance(effect, SetTimer)]


def test_lowest_peer_name_wins_concurrent_assignments_of_an_address() -> None:
    host_a, other = Host(A), Host(B)
    host_a.attach()
    other.attach()
    exchange_facts(host_a, other)
    assert (host_a.has_address, other.has_address) == (True, False)


def test_last_attached_container_wins_a_conflict_on_one_host() -> None:
    host = Host(A)
    host.attach("web")
    host.attach("blog")
    host.attach("blog")
    assert not host.has_address
    assert host.conflicts.rival(WEB, ADDRESS) == "blog"
    assert not host.conflicts.rival(("blog", "ethwe"), ADDRESS)
    host.attach("web")
    assert host.has_address


def test_invalid_facts_from_a_peer_do_not_win_an_address_conflict() -> None:
    host = Host(A)
    host.attach()
    record = AttachmentRecord("", ("nonsense", "10.2.1.7/99", CIDR), "/n", True, "attach", 0)
    changes = (put(attachment_key(*WEB), record), put("turn/nonsense", TurnRecord(9, "")))
    changes += (put(turn_key(ADDRESS), TurnRecord(-1, "")),)
    facts = tuple(Fact(1, change.key, change.kind, change.body) for change in changes)
    host.context.facts.absorb(Origin(B, 1), facts)
    host.conflicts.facts_changed()
    assert host.has_address
