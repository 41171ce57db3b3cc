"""Tests that long-pending address requests are logged, and that they fail on a host that its peers reject."""

from __future__ import annotations

import pytest

from core.config import SeedMode
from core.effects import Answer, Note, Refusal
from core.events import AttachRequested, CommandReceived, DetachRequested, Prime
from core.protocol.messages import NameTaken
from core.types import RequestId
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, LOW, ME, config, hello, of

TWIN = "another host has this host's name"
GIVEN, ANY = ("10.2.1.9/24",), ()


def host() -> Driven:
    """Return a host that has not yet reached consensus on the ring."""
    made = Driven(config(datapath=True, seed=SeedMode("consensus", (), 3), targets=("10.0.0.9",)))
    made.book.passes(1)
    return made


def attach(made: Driven, addresses: tuple[str, ...] = ANY) -> None:
    event = AttachRequested(RequestId(7), "web", "ethwe", "/run/netns/web", addresses, True)
    made.take(made.book.happens(event))


def patience_ends(made: Driven) -> list[str]:
    """Advance the clock, fire the timers for pending requests, and return the error messages."""
    made.book.passes(3_000)
    found = [*made.book.fires("ipam/patience"), *made.book.fires("attachments/patience")]
    made.take(found)
    return [answer.reply.why for answer in of(found, Answer) if isinstance(answer.reply, Refusal)]


def test_reason_for_a_pending_allocation_is_logged_once() -> None:
    made = host()
    attach(made)
    made.book.passes(3_000)
    notes = [note.text for note in of(made.book.fires("ipam/patience"), Note)]
    assert len(notes) == 1
    assert notes[0].startswith("web is waiting for an address: ")
    assert of(made.book.fires("ipam/patience"), Note) == [], "nothing else is waited for"


@pytest.mark.parametrize("addresses", [ANY, GIVEN])
def test_duplicate_peer_name_fails_pending_attach_requests(addresses: tuple[str, ...]) -> None:
    made = host()
    attach(made, addresses)
    assert patience_ends(made) == []
    made.book.link(1, target="10.0.0.9")
    made.take(made.book.hears(1, hello(ME, uid=1)))
    (why,) = patience_ends(made)
    assert why.startswith(f"{TWIN} {ME}: n5 at 10.0.0.9; ")
    assert made.book.replica.mesh.alarms() == (why,)
    assert made.book.replica.interfaces.describe() == (), "nothing is left of it"


def test_duplicate_peer_name_alarm_clears_once_the_conflict_is_resolved() -> None:
    made = host()
    made.book.link(1, target="10.0.0.9")
    made.take(made.book.hears(1, hello(ME, uid=1)))
    made.book.session(2, LOW, host="10.0.0.8")
    assert made.book.replica.mesh.alarms() != ()
    made.book.session(3, HIGH)
    assert made.book.replica.mesh.alarms() == ()
    attach(made)
    assert patience_ends(made) == []


def test_host_rejected_by_its_peers_fails_prime_and_attach_requests() -> None:
    made = host()
    made.book.session(1, LOW)
    made.take(made.book.happens(CommandReceived(RequestId(8), Prime())))
    attach(made)
    made.take(made.book.hears(1, NameTaken("another host is you")))
    assert patience_ends(made) == ["another host is you"] * 2


def test_host_with_a_ring_keeps_allocating_despite_a_duplicate_peer_name() -> None:
    made = Driven(config(datapath=True))
    made.asks(lambda request: AttachRequested(request, "web", "ethwe", "/run/netns/web", ANY, True))
    made.book.link(1, target="10.0.0.9")
    made.take(made.book.hears(1, hello(ME, uid=1)))
    assert made.asks(lambda request: AttachRequested(request, "api", "ethwe", "/run/netns/api", ANY, True)) != ""
    assert made.asks(lambda request: DetachRequested(request, "web", "ethwe", ANY)) == "10.32.0.1/24"
    assert patience_ends(made) == []
