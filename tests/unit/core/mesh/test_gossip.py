"""Tests gossip between neighbours: each record is sent once, announced about once, and recovered later if missed."""

from __future__ import annotations

from dataclasses import replace

from core.effects import Effect, Send, SetTimer
from core.events import Allocate, CommandReceived
from core.mesh.gossip import ANNOUNCE, ANNOUNCE_MS, ASK, FIRST_MS, ROUND
from core.mesh.gossip_requests import REQUEST_TIMEOUT_MS
from core.protocol.messages import Deltas, Digest, Have, Need
from core.protocol.wire import decode, encode
from core.types import RequestId
from crdt.fact import SEQ_MAX, Change, Delta, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, of, sent

FAR = Origin("02:00:00:00:00:0f", 1)


class Writer:
    """A remote peer that writes facts."""

    def __init__(self) -> None:
        self.store = Store()

    def says(self, key: str) -> Delta:
        return self.store.write(FAR, [Change(key, "future.1", b"x")])


def quiet_book() -> Playbook:
    """Return a host with two neighbours that has announced all its facts to them."""
    book = Playbook()
    book.start()
    book.session(1, LOW)
    book.session(2, HIGH)
    # The digests match, so the host is in sync and starts writing its own facts.
    book.hears(1, Digest(book.replica.store.digest.root))
    book.passes(1_000)
    book.fires(ANNOUNCE)
    book.passes(1_000)
    return book


def to(effects: list[Effect], link: int) -> list[object]:
    return [send.message for send in of(effects, Send) if send.link == link]


def test_new_facts_are_requested_once_and_announced_to_neighbours_that_did_not_announce_them() -> None:
    book, writer = quiet_book(), Writer()
    delta = writer.says("one")
    assert sent(book.hears(1, Have(((FAR, 1),))), Need) == [Need(((FAR, 0),))]
    assert sent(book.hears(2, Have(((FAR, 1),))), Need) == []
    book.hears(1, Deltas((delta,)))
    assert to(book.fires(ANNOUNCE), 2) == [], "it has it, and has said so"


def test_nothing_is_announced_to_a_neighbour_that_announces_it_first() -> None:
    book, writer = quiet_book(), Writer()
    delta = writer.says("one")
    book.hears(1, Have(((FAR, 1),)))
    book.hears(1, Deltas((delta,)))
    book.hears(2, Have(((FAR, 1),)))
    assert sent(book.fires(ANNOUNCE), Have) == []


def test_neighbour_that_announces_an_older_sequence_number_is_sent_the_newer() -> None:
    book, writer = quiet_book(), Writer()
    first, _ = writer.says("one"), writer.says("two")
    book.hears(1, Have(((FAR, 2),)))
    book.hears(1, Deltas((writer.store.delta_for(FAR, 0),)))
    book.hears(2, Have(((FAR, first.head.seq),)))
    assert to(book.fires(ANNOUNCE), 2) == [Have(((FAR, 2),))]


def test_nothing_is_announced_to_a_neighbour_that_has_fetched_it() -> None:
    book, writer = quiet_book(), Writer()
    delta = writer.says("one")
    book.hears(1, Have(((FAR, 1),)))
    book.hears(1, Deltas((delta,)))
    assert to(book.hears(2, Need(((FAR, 0),))), 2) == [Deltas((delta,))]
    assert sent(book.fires(ANNOUNCE), Have) == []


def test_newer_facts_are_requested_only_after_the_pending_response() -> None:
    book, writer = quiet_book(), Writer()
    first = writer.says("one")
    book.hears(1, Have(((FAR, 1),)))
    writer.says("two")
    assert sent(book.hears(2, Have(((FAR, 2),))), Need) == []
    effects = book.hears(1, Deltas((first,)))
    assert to(effects, 2) == [Need(((FAR, 1),))]


def test_timed_out_request_is_sent_to_another_neighbour() -> None:
    book, writer = quiet_book(), Writer()
    writer.says("one")
    effects = book.hears(1, Have(((FAR, 1),)))
    assert SetTimer(ASK, book.now_ms + REQUEST_TIMEOUT_MS) in effects
    book.hears(2, Have(((FAR, 1),)))
    book.passes(REQUEST_TIMEOUT_MS)
    assert to(book.fires(ASK), 2) == [Need(((FAR, 0),))]
    book.passes(REQUEST_TIMEOUT_MS)
    effects = book.fires(ASK)
    assert sent(effects, Need) == [], "nobody is left; the next digest finds it"
    assert not [timer for timer in of(effects, SetTimer) if timer.name == ASK]


def test_request_moves_to_another_neighbour_immediately_on_disconnect() -> None:
    book, writer = quiet_book(), Writer()
    writer.says("one")
    book.hears(1, Have(((FAR, 1),)))
    book.hears(2, Have(((FAR, 1),)))
    effects = book.loses(1)
    assert to(effects, 2) == [Need(((FAR, 0),))]


def test_first_change_is_announced_quickly_and_bursts_are_batched_with_jitter() -> None:
    book, writer = quiet_book(), Writer()
    delays = []
    for number in range(20):
        delta = writer.says(f"key {number}")
        book.hears(1, Have(((FAR, delta.head.seq),)))
        timers = [timer for timer in of(book.hears(1, Deltas((delta,))), SetTimer) if timer.name == ANNOUNCE]
        assert timers[0].due_ms is not None
        delays.append(timers[0].due_ms - book.now_ms)
        book.now_ms = timers[0].due_ms
        book.fires(ANNOUNCE)
    assert FIRST_MS[0] <= delays[0] <= FIRST_MS[1]
    assert all(ANNOUNCE_MS // 2 <= delay <= ANNOUNCE_MS * 3 // 2 for delay in delays[1:])
    assert len(dict.fromkeys(delays)) > 5, "neighbours must not speak in chorus"


def test_periodic_digest_is_sent_to_one_neighbour() -> None:
    book = quiet_book()
    assert sent(book.fires(ROUND), Digest) == [Digest(book.replica.store.digest.root)]


def test_facts_of_this_host_are_announced_to_all_neighbours() -> None:
    book = quiet_book()
    book.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    effects = book.fires(ANNOUNCE)
    seq = book.replica.store.seq(Origin(ME, 1))
    assert to(effects, 1) == to(effects, 2) == [Have(((Origin(ME, 1), seq),))]


def test_delta_with_a_gap_is_requested_again_from_the_last_sequence_number() -> None:
    book, writer = quiet_book(), Writer()
    first, _ = writer.says("one"), writer.says("two")
    book.hears(1, Deltas((first,)))
    third = writer.says("three")
    assert sent(book.hears(1, Deltas((third,))), Need) == [Need(((FAR, 1),))]
    assert book.replica.marks["gossip.gap"] == 1


def test_conflicting_facts_with_one_sequence_number_raise_an_alarm() -> None:
    book, one, other = quiet_book(), Writer(), Writer()
    book.hears(1, Deltas((one.says("one"),)))
    book.hears(2, Deltas((other.says("another"),)))
    assert book.replica.marks["gossip.equivocation"] == 1
    assert any("published two different facts with sequence number 1" in text for text in book.replica.mesh.alarms())


def test_after_a_corrupt_delta_the_whole_stream_is_requested() -> None:
    book, writer = quiet_book(), Writer()
    book.hears(1, Deltas((writer.says("one"),)))
    second = writer.says("two")
    broken = replace(second, head=replace(second.head, fingerprint=second.head.fingerprint ^ 1))
    assert sent(book.hears(1, Deltas((broken,))), Need) == [Need(((FAR, 0),))]
    assert book.replica.marks["gossip.corrupt-replaced"] == 1
    book.hears(1, Deltas((writer.store.delta_for(FAR, 0),)))
    assert book.replica.store.head(FAR) == writer.store.head(FAR)


def test_forged_announcement_cannot_overflow_the_incarnation_number() -> None:
    book = quiet_book()
    for life in (SEQ_MAX - 1, SEQ_MAX):
        effects = book.hears(1, Have(((Origin(ME, life), 1),)))
        effects += book.fires(ANNOUNCE)
        for send in of(effects, Send):
            assert decode(encode(send.message)) == send.message
    assert book.replica.facts.me.incarnation <= SEQ_MAX
    assert any("forged facts" in alarm for alarm in book.replica.mesh.alarms())
