"""Tests that long-pending address requests are logged, and that they fail on a host that its peers reject."""

import pytest

from core.config import SeedMode
from core.effects import Answer, EmitLog, Refusal
from core.events import AttachRequested, CommandReceived, DetachRequested, Prime
from core.protocol.messages import NameTaken
from core.types import RequestId
from tests.support.problems import problem_lines
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, LOW, ME, config, hello, of

DUPLICATE_NAME = "another host has this host's name"
STATIC, AUTOMATIC = ("10.2.1.9/24",), ()


def host_without_ring() -> Driven:
    """Return a host that has not yet reached consensus on the ring."""
    host = Driven(config(datapath=True, seed=SeedMode("consensus", (), 3), targets=("10.0.0.9",)))
    host.book.advance(1)
    return host


def attach(host: Driven, addresses: tuple[str, ...] = AUTOMATIC) -> None:
    event = AttachRequested(RequestId(7), "web", "ethwe", "/run/netns/web", addresses, True)
    host.process(host.book.happens(event))


def expire_pending(host: Driven) -> list[str]:
    """Advance the clock, fire the timers for pending requests, and return the error messages."""
    host.book.advance(3_000)
    effects = [*host.book.fire_timer("ipam/patience"), *host.book.fire_timer("attachments/patience")]
    host.process(effects)
    return [answer.reply.why for answer in of(effects, Answer) if isinstance(answer.reply, Refusal)]


def test_reason_for_a_pending_allocation_is_logged_once() -> None:
    host = host_without_ring()
    attach(host)
    host.book.advance(3_000)
    notes = [note.text for note in of(host.book.fire_timer("ipam/patience"), EmitLog)]
    assert len(notes) == 1
    assert notes[0].startswith("web is waiting for an address: ")
    assert of(host.book.fire_timer("ipam/patience"), EmitLog) == [], "the reason is not logged again"


@pytest.mark.parametrize("addresses", [AUTOMATIC, STATIC])
def test_duplicate_peer_name_fails_pending_attach_requests(addresses: tuple[str, ...]) -> None:
    host = host_without_ring()
    attach(host, addresses)
    assert expire_pending(host) == []
    host.book.link(1, target="10.0.0.9")
    host.process(host.book.hears(1, hello(ME, uid=1)))
    (why,) = expire_pending(host)
    assert why.startswith(f"{DUPLICATE_NAME} {ME}: n5 at 10.0.0.9; ")
    assert problem_lines(host.book.replica.mesh) == (why,)
    assert host.book.replica.interfaces.describe() == (), "the failed attach is rolled back"


def test_duplicate_peer_name_alarm_clears_once_the_conflict_is_resolved() -> None:
    host = host_without_ring()
    host.book.link(1, target="10.0.0.9")
    host.process(host.book.hears(1, hello(ME, uid=1)))
    host.book.session(2, LOW, host="10.0.0.8")
    assert problem_lines(host.book.replica.mesh) != ()
    host.book.session(3, HIGH)
    assert problem_lines(host.book.replica.mesh) == ()
    attach(host)
    assert expire_pending(host) == []


def test_host_rejected_by_its_peers_fails_prime_and_attach_requests() -> None:
    host = host_without_ring()
    host.book.session(1, LOW)
    host.process(host.book.happens(CommandReceived(RequestId(8), Prime())))
    attach(host)
    host.process(host.book.hears(1, NameTaken("another host is you")))
    assert expire_pending(host) == ["another host is you"] * 2


def test_host_with_a_ring_keeps_allocating_despite_a_duplicate_peer_name() -> None:
    host = Driven(config(datapath=True))
    host.send_request(lambda request: AttachRequested(request, "web", "ethwe", "/run/netns/web", AUTOMATIC, True))
    host.book.link(1, target="10.0.0.9")
    host.process(host.book.hears(1, hello(ME, uid=1)))
    assert (
        host.send_request(lambda request: AttachRequested(request, "api", "ethwe", "/run/netns/api", AUTOMATIC, True))
        != ""
    )
    assert host.send_request(lambda request: DetachRequested(request, "web", "ethwe", AUTOMATIC)) == "10.32.0.1/24"
    assert expire_pending(host) == []
