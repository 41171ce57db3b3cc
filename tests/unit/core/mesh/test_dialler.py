"""Tests reconnecting to lost peers: retries back off, but happen at once when gossip shows that a peer is alive."""

from __future__ import annotations

from core.effects import Dial
from core.events import CommandReceived, Connect, DialFailed, Forget, LinkUp
from core.facts.keys import forgotten_key, link_key, peer_key
from core.facts.types import ForgottenRecord, LinkRecord, PeerRecord, put
from core.mesh.dialler import (
    DIAL_INTERVAL_MS,
    EARLY_DIAL_MS,
    LOST_MS,
    LOST_WAIT_MS,
    REDIAL_MS,
    RETRY,
    STALE_MS,
    WAIT_MAX_MS,
    WAIT_MIN_MS,
)
from core.protocol.messages import Deltas, Have, Need
from core.types import HostPort, LinkId, PeerName, RequestId
from crdt.fact import Change, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, config, hello, of, sent

PLACE = "10.0.0.9"


class Far:
    """The facts of the peer at `PLACE`, as relayed by its neighbours."""

    def __init__(self) -> None:
        self._store = Store()

    def is_heard_of(self, book: Playbook) -> None:
        """Deliver a new fact from the peer through another neighbour."""
        origin = Origin(HIGH, 1)
        delta = self._store.write(origin, [Change("future", "future.1", b"x")])
        needs = sent(book.hears(2, Have(((origin, delta.head.seq),))), Need)
        book.hears(2, Deltas((self._store.delta_for(origin, needs[0].known[0][1]),)))


def book_with_a_lost_peer(*, ago_ms: int = LOST_MS) -> Playbook:
    """Return a host that lost its session with a peer `ago_ms` ago, and still has another neighbour."""
    book = Playbook(config(targets=(PLACE,)))
    book.start()
    book.happens(LinkUp(LinkId(1), True, HostPort(PLACE, 6783), PLACE))
    book.hears(1, hello(HIGH))
    book.link(2, host="10.0.0.1")
    book.hears(2, hello(LOW))
    book.passes(60_000)
    book.loses(1)
    book.passes(ago_ms)
    if ago_ms:
        book.fires(RETRY)
        book.happens(DialFailed(PLACE, "connection timed out"))
    return book


def next_call_in_ms(book: Playbook) -> int:
    """Advance the clock to the next connection attempt, and return the elapsed time."""
    began_ms = book.now_ms
    for _ in range(1_000):
        book.passes(50)
        if of(book.fires(RETRY), Dial):
            return book.now_ms - began_ms
    raise AssertionError("it is never called again")


def test_reconnect_attempts_to_a_lost_peer_back_off() -> None:
    book = book_with_a_lost_peer()
    waits = []
    for _ in range(6):
        waits.append(next_call_in_ms(book))
        book.happens(DialFailed(PLACE, "connection timed out"))
    assert waits[0] >= WAIT_MIN_MS // 2
    assert sum(waits[3:]) > 2 * sum(waits[:3])


def test_recently_lost_peer_is_dialled_about_once_a_second() -> None:
    book = book_with_a_lost_peer(ago_ms=0)
    for _ in range(20):
        assert next_call_in_ms(book) <= LOST_WAIT_MS * 3 // 2 + 50
        book.happens(DialFailed(PLACE, "no route to host"))


def test_hanging_dial_to_a_recently_lost_peer_is_restarted() -> None:
    book = book_with_a_lost_peer(ago_ms=0)
    next_call_in_ms(book)
    for _ in range(5):
        assert REDIAL_MS <= next_call_in_ms(book) <= REDIAL_MS + 50
    assert book.replica.marks["dialler.called-anew"] == 5


def test_gossip_from_a_lost_peer_triggers_an_immediate_reconnect() -> None:
    book, far = book_with_a_lost_peer(), Far()
    for _ in range(6):
        next_call_in_ms(book)
        book.happens(DialFailed(PLACE, "connection timed out"))
    far.is_heard_of(book)
    assert next_call_in_ms(book) <= EARLY_DIAL_MS + 50


def test_gossip_does_not_bypass_the_backoff_twice_in_a_row() -> None:
    book, far = book_with_a_lost_peer(), Far()
    for _ in range(6):
        next_call_in_ms(book)
        book.happens(DialFailed(PLACE, "connection timed out"))
    far.is_heard_of(book)
    next_call_in_ms(book)
    book.happens(DialFailed(PLACE, "connection timed out"))
    far.is_heard_of(book)
    assert next_call_in_ms(book) > WAIT_MIN_MS, "it lives, but there is no way to it from here"
    book.happens(DialFailed(PLACE, "connection timed out"))
    far.is_heard_of(book)
    assert next_call_in_ms(book) <= EARLY_DIAL_MS + 50, "after a call at the proper time, news counts again"


def longest_wait_ms(places: int) -> int:
    """Return the longest retry interval when this many targets never respond."""
    targets = tuple(f"10.1.0.{number}" for number in range(places))
    book = Playbook(config(targets=targets))
    for dial in of(book.start(), Dial):
        book.happens(DialFailed(dial.target, "connection timed out"))
    dialled_ms, longest_ms = {}, 0
    until_ms = book.now_ms + 3_600_000
    while book.now_ms < until_ms:
        book.passes(500)
        for dial in of(book.fires(RETRY), Dial):
            longest_ms = max(longest_ms, book.now_ms - dialled_ms.get(dial.target, book.now_ms))
            dialled_ms[dial.target] = book.now_ms
            book.happens(DialFailed(dial.target, "connection timed out"))
    return longest_ms


def test_maximum_backoff_grows_with_the_number_of_unreachable_targets() -> None:
    assert longest_wait_ms(1) <= DIAL_INTERVAL_MS * 3 // 2 + 500
    assert DIAL_INTERVAL_MS * 2 <= longest_wait_ms(4) <= DIAL_INTERVAL_MS * 6 + 500
    assert longest_wait_ms(30) <= WAIT_MAX_MS * 3 // 2 + 500


def test_stale_pending_dial_is_restarted_when_gossip_from_the_peer_arrives() -> None:
    book, far = book_with_a_lost_peer(), Far()
    next_call_in_ms(book)
    book.passes(STALE_MS)
    far.is_heard_of(book)
    assert next_call_in_ms(book) <= EARLY_DIAL_MS + 50


def test_recent_pending_dial_is_not_restarted_by_gossip() -> None:
    book, far = book_with_a_lost_peer(), Far()
    next_call_in_ms(book)
    book.passes(STALE_MS - 100)
    far.is_heard_of(book)
    for _ in range(20):
        book.passes(50)
        assert not of(book.fires(RETRY), Dial)


def calls_by_discovery(*addresses: str) -> tuple[Playbook, list[str]]:
    """Receive gossip that other hosts have links to a peer at these addresses; return the host and its dials."""
    book = Playbook(config())
    book.start()
    book.session(1, LOW, host="10.0.0.1")
    told = [Store().write(Origin(HIGH, 1), [put(peer_key(), PeerRecord("n9", "", 6783, 0))])]
    for number, address in enumerate(addresses, 1):
        link = put(link_key(HIGH), LinkRecord(address, True, True, ""))
        told.append(Store().write(Origin(f"02:00:00:00:01:0{number}", 1), [link]))
    effects = book.hears(1, Deltas(tuple(told)))
    book.passes(1_000)
    return book, [dial.target for dial in of([*effects, *book.fires("mesh/routes")], Dial)]


def test_a_peer_is_discovered_at_its_ipv6_address() -> None:
    assert calls_by_discovery("[fd00::9]:40000")[1] == ["[fd00::9]:6783"]


def test_an_address_with_an_ipv6_zone_is_not_discovered() -> None:
    assert calls_by_discovery("[fe80::9%2]:40000")[1] == []


def test_ipv6_addresses_are_dialled_only_when_no_ipv4_address_answers() -> None:
    book, called = calls_by_discovery("[fd00::9]:40000", "10.0.0.9:40000")
    assert called == ["10.0.0.9:6783"]
    assert not of(book.fires(RETRY), Dial)
    failed = book.happens(DialFailed("10.0.0.9:6783", "connection timed out"))
    assert [dial.target for dial in of(failed, Dial)] == ["[fd00::9]:6783"]


def test_a_target_with_an_ipv6_address_is_recognised_however_it_is_written() -> None:
    for target in ("FD00:0::9", "[fd00::9]", "[fd00::9]:6783"):
        book = Playbook(config(targets=(target,)))
        book.start()
        book.happens(DialFailed(target, "connection refused"))
        book.session(1, HIGH, host="fd00::9")
        book.passes(WAIT_MAX_MS)
        assert not of(book.fires(RETRY), Dial), target
        assert [line.address for line in book.replica.mesh.describe().connections] == ["[fd00::9]:6783"]


FURTHER = PeerName("02:00:00:00:00:0b")
"""A peer on the same side of the network as `HIGH`."""


def book_between_two_networks(*, forgets_us: bool = False, **changes: object) -> Playbook:
    """Return a host that has dialled `HIGH` in another network, and knows the other peers there."""
    book = Playbook(config(targets=(PLACE,), **changes))
    book.start()
    book.happens(LinkUp(LinkId(1), True, HostPort(PLACE, 6783), PLACE))
    book.hears(1, hello(HIGH))
    told = {
        HIGH: [
            put(peer_key(), PeerRecord("n9", "", 6783, 0)),
            put(link_key(ME), LinkRecord("10.0.0.5:40000", False, True, "")),
            put(link_key(FURTHER), LinkRecord("10.0.0.11:6783", True, True, "")),
            *([put(forgotten_key(ME), ForgottenRecord("me"))] if forgets_us else []),
        ],
        FURTHER: [
            put(peer_key(), PeerRecord("nb", "", 6783, 0)),
            put(link_key(HIGH), LinkRecord(f"{PLACE}:6783", False, True, "")),
        ],
    }
    book.hears(1, Deltas(tuple(Store().write(Origin(peer, 1), changes) for peer, changes in told.items())))
    return book


def called_in_an_hour(book: Playbook) -> set[str]:
    """Return the targets that the host dials in an hour in which none responds."""
    called = set()
    # A dial to this address may already be pending.
    effects = book.happens(DialFailed("10.0.0.11:6783", "connection timed out"))
    for _ in range(1_800):
        for name in (RETRY, "mesh/routes", f"mesh/hold/{HIGH}"):
            effects += book.fires(name)
        while dials := of(effects, Dial):
            called |= {dial.target for dial in dials}
            effects = [effect for dial in dials for effect in book.happens(DialFailed(dial.target, "no route to host"))]
        book.passes(2_000)
    return called


def test_all_peers_behind_a_lost_connection_are_dialled() -> None:
    book = book_between_two_networks()
    book.loses(1)
    assert called_in_an_hour(book) == {PLACE, f"{PLACE}:6783", "10.0.0.11:6783"}


def test_peers_behind_a_forgotten_target_are_not_dialled_after_a_disconnect() -> None:
    for changes in ({}, {"discovery": False}):
        book = book_between_two_networks(**changes)
        book.happens(CommandReceived(RequestId(1), Forget((PLACE,))))
        assert HIGH in book.replica.mesh.sessions.links, "connections that stand are kept"
        book.loses(1)
        assert called_in_an_hour(book) == set()


def test_only_configured_targets_are_dialled_in_a_network_that_forgot_this_host() -> None:
    book = book_between_two_networks(forgets_us=True)
    book.loses(1)
    assert called_in_an_hour(book) == {PLACE}


def test_connect_after_forget_restores_dialling_and_discovery() -> None:
    for target in (PLACE, f"{PLACE}:6783"):
        book = book_between_two_networks()
        book.happens(CommandReceived(RequestId(1), Forget((PLACE,))))
        book.happens(CommandReceived(RequestId(2), Connect((target,), replace=False)))
        book.loses(1)
        assert called_in_an_hour(book) >= {target, "10.0.0.11:6783"}


def test_unconnected_target_is_listed_once_with_its_port() -> None:
    book = Playbook(config(targets=("host9", PLACE, f"{PLACE}:6783", "fd00::9")))
    book.start()
    book.happens(DialFailed("host9", "no such host"))
    shown = [line.address for line in book.replica.mesh.describe().connections]
    assert shown == [f"{PLACE}:6783", "[fd00::9]:6783", "host9:6783"]
