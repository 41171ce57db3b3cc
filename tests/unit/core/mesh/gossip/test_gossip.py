"""Tests gossip between neighbours: each record is sent once, announced about once, and recovered later if missed."""

from dataclasses import replace

from core.effects import Effect, Send, SetTimer
from core.events import Allocate, CommandReceived
from core.mesh.gossip.gossip import ANNOUNCE, ANNOUNCE_MS, ASK, FIRST_MS, ROUND
from core.mesh.gossip.gossip_requests import REQUEST_TIMEOUT_MS
from core.protocol.messages import LINK, PATH, Deltas, Digest, Have, Heartbeat, Need
from core.protocol.wire import decode, encode
from core.types import RequestId
from crdt.fact import SEQ_MAX, Change, Delta, Origin
from crdt.store import Store
from tests.support.problems import problem_lines
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, of, sent

REMOTE = Origin("02:00:00:00:00:0f", 1)


class Writer:
    """A remote peer that writes facts."""

    def __init__(self) -> None:
        self.store = Store()

    def publish(self, key: str) -> Delta:
        return self.store.write(REMOTE, [Change(key, "future.1", b"x")])


def idle_host() -> Playbook:
    """Return a host with two neighbours that has announced all its facts to them."""
    host = Playbook()
    host.start()
    host.session(1, LOW)
    host.session(2, HIGH)
    # The digests match, so the host is in sync and starts writing its own facts.
    host.hears(1, Digest(host.replica.store.digest.root))
    host.advance(1_000)
    host.fire_timer(ANNOUNCE)
    host.advance(1_000)
    return host


def sent_on(effects: list[Effect], link: int) -> list[object]:
    return [send.message for send in of(effects, Send) if send.link == link]


def test_new_facts_are_requested_once_and_announced_to_neighbours_that_did_not_announce_them() -> None:
    host, writer = idle_host(), Writer()
    delta = writer.publish("one")
    assert sent(host.hears(1, Have(((REMOTE, 1),))), Need) == [Need(((REMOTE, 0),))]
    assert sent(host.hears(2, Have(((REMOTE, 1),))), Need) == []
    host.hears(1, Deltas((delta,)))
    assert sent_on(host.fire_timer(ANNOUNCE), 2) == [], "the neighbour has already announced the fact"


def test_nothing_is_announced_to_a_neighbour_that_announces_it_first() -> None:
    host, writer = idle_host(), Writer()
    delta = writer.publish("one")
    host.hears(1, Have(((REMOTE, 1),)))
    host.hears(1, Deltas((delta,)))
    host.hears(2, Have(((REMOTE, 1),)))
    assert sent(host.fire_timer(ANNOUNCE), Have) == []


def test_neighbour_that_announces_an_older_sequence_number_is_sent_the_newer() -> None:
    host, writer = idle_host(), Writer()
    first, _ = writer.publish("one"), writer.publish("two")
    host.hears(1, Have(((REMOTE, 2),)))
    host.hears(1, Deltas((writer.store.delta_for(REMOTE, 0),)))
    host.hears(2, Have(((REMOTE, first.head.seq),)))
    assert sent_on(host.fire_timer(ANNOUNCE), 2) == [Have(((REMOTE, 2),))]


def test_nothing_is_announced_to_a_neighbour_that_has_fetched_it() -> None:
    host, writer = idle_host(), Writer()
    delta = writer.publish("one")
    host.hears(1, Have(((REMOTE, 1),)))
    host.hears(1, Deltas((delta,)))
    assert sent_on(host.hears(2, Need(((REMOTE, 0),))), 2) == [Deltas((delta,))]
    assert sent(host.fire_timer(ANNOUNCE), Have) == []


def test_newer_facts_are_requested_only_after_the_pending_response() -> None:
    host, writer = idle_host(), Writer()
    first = writer.publish("one")
    host.hears(1, Have(((REMOTE, 1),)))
    writer.publish("two")
    assert sent(host.hears(2, Have(((REMOTE, 2),))), Need) == []
    effects = host.hears(1, Deltas((first,)))
    assert sent_on(effects, 2) == [Need(((REMOTE, 1),))]


def test_timed_out_request_is_sent_to_another_neighbour() -> None:
    host, writer = idle_host(), Writer()
    writer.publish("one")
    effects = host.hears(1, Have(((REMOTE, 1),)))
    assert SetTimer(ASK, host.now_ms + REQUEST_TIMEOUT_MS) in effects
    host.hears(2, Have(((REMOTE, 1),)))
    host.advance(REQUEST_TIMEOUT_MS)
    assert sent_on(host.fire_timer(ASK), 2) == [Need(((REMOTE, 0),))]
    host.advance(REQUEST_TIMEOUT_MS)
    effects = host.fire_timer(ASK)
    assert sent(effects, Need) == [], "no neighbour is left to ask; the next digest exchange recovers the fact"
    assert not [timer for timer in of(effects, SetTimer) if timer.name == ASK]


def test_request_moves_to_another_neighbour_immediately_on_disconnect() -> None:
    host, writer = idle_host(), Writer()
    writer.publish("one")
    host.hears(1, Have(((REMOTE, 1),)))
    host.hears(2, Have(((REMOTE, 1),)))
    effects = host.link_down(1)
    assert sent_on(effects, 2) == [Need(((REMOTE, 0),))]


def test_first_change_is_announced_quickly_and_bursts_are_batched_with_jitter() -> None:
    host, writer = idle_host(), Writer()
    delays = []
    for number in range(20):
        delta = writer.publish(f"key {number}")
        host.hears(1, Have(((REMOTE, delta.head.seq),)))
        timers = [timer for timer in of(host.hears(1, Deltas((delta,))), SetTimer) if timer.name == ANNOUNCE]
        assert timers[0].due_ms is not None
        delays.append(timers[0].due_ms - host.now_ms)
        host.now_ms = timers[0].due_ms
        host.fire_timer(ANNOUNCE)
    assert FIRST_MS[0] <= delays[0] <= FIRST_MS[1]
    assert all(ANNOUNCE_MS // 2 <= delay <= ANNOUNCE_MS * 3 // 2 for delay in delays[1:])
    assert len(dict.fromkeys(delays)) > 5, "jitter keeps neighbours from announcing simultaneously"


def test_periodic_digest_is_sent_to_one_neighbour() -> None:
    host = idle_host()
    assert sent(host.fire_timer(ROUND), Digest) == [Digest(host.replica.store.digest.root)]


def test_facts_of_this_host_are_announced_to_all_neighbours() -> None:
    host = idle_host()
    host.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    effects = host.fire_timer(ANNOUNCE)
    seq = host.replica.store.seq(Origin(ME, 1))
    assert sent_on(effects, 1) == sent_on(effects, 2) == [Have(((Origin(ME, 1), seq),))]


def test_delta_with_a_gap_is_requested_again_from_the_last_sequence_number() -> None:
    host, writer = idle_host(), Writer()
    first, _ = writer.publish("one"), writer.publish("two")
    host.hears(1, Deltas((first,)))
    third = writer.publish("three")
    assert sent(host.hears(1, Deltas((third,))), Need) == [Need(((REMOTE, 1),))]
    assert host.replica.marks["gossip.gap"] == 1


def test_conflicting_facts_with_one_sequence_number_raise_an_alarm() -> None:
    host, one, other = idle_host(), Writer(), Writer()
    host.hears(1, Deltas((one.publish("one"),)))
    host.hears(2, Deltas((other.publish("another"),)))
    assert host.replica.marks["gossip.equivocation"] == 1
    assert any(
        "published two different facts with sequence number 1" in text for text in problem_lines(host.replica.mesh)
    )


def test_after_a_corrupt_delta_the_whole_stream_is_requested() -> None:
    host, writer = idle_host(), Writer()
    host.hears(1, Deltas((writer.publish("one"),)))
    second = writer.publish("two")
    broken = replace(second, head=replace(second.head, fingerprint=second.head.fingerprint ^ 1))
    assert sent(host.hears(1, Deltas((broken,))), Need) == [Need(((REMOTE, 0),))]
    assert host.replica.marks["gossip.corrupt-replaced"] == 1
    host.hears(1, Deltas((writer.store.delta_for(REMOTE, 0),)))
    assert host.replica.store.head(REMOTE) == writer.store.head(REMOTE)


def test_forged_announcement_cannot_overflow_the_incarnation_number() -> None:
    host = idle_host()
    for incarnation in (SEQ_MAX - 1, SEQ_MAX):
        effects = host.hears(1, Have(((Origin(ME, incarnation), 1),)))
        effects += host.fire_timer(ANNOUNCE)
        for send in of(effects, Send):
            assert decode(encode(send.message)) == send.message
    assert host.replica.facts.me.incarnation <= SEQ_MAX
    assert any("forged facts" in alarm for alarm in problem_lines(host.replica.mesh))


def host_with_an_uninformed_direct_path(writer: Writer) -> Playbook:
    """Return a host whose second connection is a direct path that has missed an announcement."""
    host = idle_host()
    session = host.replica.mesh.sessions.session(HIGH)
    session.own_need = session.their_need = PATH
    host.hears(1, Deltas((writer.publish("a"),)))
    host.advance(1_000)
    effects = host.fire_timer(ANNOUNCE)
    assert [send for send in of(effects, Send) if send.link == session.link] == []
    return host


def test_direct_path_that_has_missed_an_announcement_gets_a_digest_when_it_becomes_a_link() -> None:
    writer = Writer()
    host = host_with_an_uninformed_direct_path(writer)
    host.hears(2, Heartbeat(need=LINK))
    # Like the fact that publishes the link, any new fact makes the host look at its sessions.
    assert [len(sent(host.hears(1, Deltas((writer.publish(key),))), Digest)) for key in "bc"] == [1, 0]


def test_direct_path_gets_no_digest_while_it_is_not_a_link() -> None:
    writer = Writer()
    host = host_with_an_uninformed_direct_path(writer)
    assert sent(host.hears(1, Deltas((writer.publish("b"),))), Digest) == []


def test_direct_path_that_has_missed_an_announcement_is_forgotten_when_it_closes() -> None:
    writer = Writer()
    host = host_with_an_uninformed_direct_path(writer)
    assert sent_on(host.link_down(2) + host.hears(1, Deltas((writer.publish("b"),))), 2) == []
