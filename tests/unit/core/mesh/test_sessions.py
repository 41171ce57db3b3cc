"""Tests peer sessions: the Hello exchange, tie-breaking between duplicate connections, and detecting a lost peer."""

from __future__ import annotations

import pytest

from core.effects import Dial, Effect, Hangup, Send, SetTimer
from core.events import DialFailed, LinkDown, ProtocolViolated
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.mesh.duplicate_peers import DISPUTE_MS, RESERVED_MS
from core.mesh.sessions import CLOSED_SHOWN_MS, HEARTBEAT, HEARTBEAT_MS, QUEUED_MAX
from core.protocol.messages import Buckets, Digest, Heartbeat, Hello, NameTaken
from core.types import LinkId, PeerName
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, config, hello, of, sent


def link_fact(book: Playbook, peer: PeerName) -> LinkRecord | None:
    return book.replica.facts.get(ME, link_key(peer), LinkRecord)


def test_hello_is_sent_as_soon_as_a_connection_opens() -> None:
    book = Playbook()
    book.start()
    assert [message.peer for message in sent(book.link(1), Hello)] == [ME]


def test_hello_establishes_the_link_and_triggers_a_digest_exchange() -> None:
    book = Playbook()
    book.start()
    effects = book.session(1, HIGH)
    assert sent(effects, Digest)
    fact = link_fact(book, HIGH)
    assert fact is not None
    assert fact.established


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (Heartbeat(), "Heartbeat before Hello"),
        (Digest(1), "Digest before Hello"),
        (hello(HIGH, protocol_min=9, protocol_max=9), "the peer supports protocol versions 9..9"),
        (hello(ME, uid=1), "another host has this host's name"),
    ],
)
def test_a_connection_without_a_proper_hello_is_closed_with_a_reason(message: object, reason: str) -> None:
    book = Playbook()
    book.start()
    book.link(1)
    hangups = of(book.hears(1, message), Hangup)  # type: ignore[arg-type]  # all of them are messages
    assert len(hangups) == 1
    assert reason in hangups[0].reason
    lines = book.replica.mesh.describe().connections
    assert any(line.state == "failed" and reason in line.info for line in lines), "status shows it"
    (before,) = book.replica.mesh.describe().connections
    book.passes(CLOSED_SHOWN_MS - 1_000)
    book.fires(HEARTBEAT)
    (line,) = book.replica.mesh.describe().connections
    assert (before.info.endswith("(0 s ago)"), line.info.endswith("(599 s ago)")) == (True, True)
    assert line.attributes == before.attributes
    book.passes(1_000)
    book.fires(HEARTBEAT)
    assert book.replica.mesh.describe().connections == ()
    assert link_fact(book, HIGH) is None


def test_connection_is_closed_when_the_handshake_times_out() -> None:
    book = Playbook()
    book.start()
    book.link(1)
    assert "no Hello" in of(book.fires("mesh/handshake/1"), Hangup)[0].reason


def test_second_hello_closes_the_connection() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    assert "a second Hello" in of(book.hears(1, hello(HIGH)), Hangup)[0].reason


def test_protocol_violation_closes_only_the_offending_session() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    book.session(2, LOW)
    effects = book.happens(ProtocolViolated(LinkId(1), "a frame of 9 GiB"))
    assert [hangup.link for hangup in of(effects, Hangup)] == [1]
    assert set(book.replica.mesh.sessions.links) == {LOW}


def test_a_target_that_turns_out_to_be_this_host_is_never_dialled_again() -> None:
    book = Playbook(config(targets=("10.0.0.5",)))
    assert of(book.start(), Dial) == [Dial("10.0.0.5")]
    (mine,) = sent(book.link(1, target="10.0.0.5"), Hello)
    assert "Cannot connect to ourself" in of(book.hears(1, mine), Hangup)[0].reason
    book.passes(1_000_000)
    assert of(book.fires("mesh/retry"), Dial) == []


@pytest.mark.parametrize(("peer", "kept"), [(LOW, "inbound"), (HIGH, "outbound")])
def test_duplicate_connection_dialled_by_the_lower_peer_name_is_kept(peer: PeerName, kept: str) -> None:
    for first in ("inbound", "outbound"):
        book = Playbook(config(targets=("10.0.0.9",)))
        book.start()
        order = ("inbound", "outbound") if first == "inbound" else ("outbound", "inbound")
        for number, direction in enumerate(order, start=1):
            book.link(number, target="10.0.0.9" if direction == "outbound" else None)
            book.hears(number, hello(peer, dial=0 if direction == "outbound" else 1))
        session = book.replica.mesh.sessions.session(peer)
        assert session is not None
        assert session.outbound == (kept == "outbound"), f"{first} first"


def asked(effects: list[Effect]) -> list[tuple[LinkId, int]]:
    """Return the link and the request number of each liveness check that was sent."""
    sends = [(send.link, send.message) for send in of(effects, Send)]
    return [(link, message.asks) for link, message in sends if isinstance(message, Heartbeat) and message.asks]


def test_a_restarted_peer_replaces_its_old_connection_once_that_is_known_to_be_dead() -> None:
    for is_told in (True, False):
        book = Playbook()
        book.start()
        book.session(1, HIGH, uid=1, dial=5)
        assert asked(book.session(2, HIGH, uid=2, dial=1)) == [(1, 1)]
        assert book.hears(2, Digest(0)) == [], "it has to wait"
        effects = book.loses(1) if is_told else book.fires("mesh/answer/2")
        assert book.replica.mesh.sessions.links[HIGH] == 2
        assert [(send.link, type(send.message)) for send in of(effects, Send)][-1] == (2, Buckets), "and is heard now"
        assert link_fact(book, HIGH) is not None
        assert book.replica.mesh.alarms() == ()


def test_heartbeat_liveness_request_is_answered_with_its_number() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    assert sent(book.hears(1, Heartbeat(asks=7)), Heartbeat) == [Heartbeat(answers=7)]


def copied() -> Playbook:
    """Return a host that has rejected a second host with the same peer name as its neighbour."""
    book = Playbook()
    book.start()
    book.session(1, HIGH, uid=1)
    book.link(2, host="10.0.0.77")
    book.hears(2, hello(HIGH, uid=2))
    effects = book.hears(1, Heartbeat(answers=1))
    assert [hangup.link for hangup in of(effects, Hangup)] == [2]
    (told,) = sent(effects, NameTaken)
    assert told.why == (
        f"another host with the name {HIGH} is connected from 10.0.0.9: "
        "give one of them another name: run 'weave stop' there, then 'weave launch' with another --name"
    )
    return book


def test_duplicate_of_a_connected_peer_name_is_rejected_with_the_reason() -> None:
    book = copied()
    assert book.replica.mesh.sessions.links[HIGH] == 1
    assert book.replica.mesh.alarms() == (
        f"two hosts have the name {HIGH}: the one at 10.0.0.9 keeps it here, n9 at 10.0.0.77 was refused; "
        "give one of them another name: run 'weave stop' there, then 'weave launch' with another --name",
    )


def test_unrelated_heartbeat_reply_does_not_reject_the_new_connection() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH, uid=1)
    book.session(2, HIGH, uid=2)
    assert of(book.hears(1, Heartbeat(answers=9)), Hangup) == []
    assert of(book.hears(1, Heartbeat()), Hangup) == []


def test_duplicate_peer_name_is_reserved_temporarily_for_its_first_holder() -> None:
    book = copied()
    book.loses(1)
    book.passes(RESERVED_MS - 1)
    assert sent(book.session(3, HIGH, uid=2, host="10.0.0.77"), NameTaken)
    book.session(4, HIGH, uid=1, host="10.0.0.10")
    assert book.replica.mesh.sessions.links[HIGH] == 4, "it has moved"
    book.loses(4)
    book.session(5, HIGH, uid=3, host="10.0.0.10")
    assert book.replica.mesh.sessions.links[HIGH] == 5, "it was restarted"
    book.loses(5)
    book.passes(RESERVED_MS - 1)
    assert sent(book.session(6, HIGH, uid=2, host="10.0.0.77"), NameTaken)
    book.passes(1)
    book.session(7, HIGH, uid=2, host="10.0.0.77")
    assert book.replica.mesh.sessions.links[HIGH] == 7, "it has been away for long"


def test_peer_name_conflict_expires_without_further_rejections() -> None:
    book = copied()
    book.passes(DISPUTE_MS)
    book.loses(1)
    assert book.replica.mesh.alarms() == ()
    book.session(2, HIGH, uid=3)
    assert book.replica.mesh.sessions.links[HIGH] == 2


def test_waiting_connection_is_closed_when_its_message_queue_overflows() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH, uid=1)
    book.session(2, HIGH, uid=2)
    for _ in range(QUEUED_MAX - 1):
        assert book.hears(2, Digest(0)) == []
    assert [hangup.link for hangup in of(book.hears(2, Digest(0)), Hangup)] == [2]


def test_host_rejected_by_all_neighbours_is_out_of_sync_and_raises_an_alarm() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    book.hears(1, Digest(book.replica.store.digest.root))
    assert book.replica.mesh.in_sync
    book.loses(1)
    book.session(2, HIGH)
    book.hears(2, NameTaken("another host"))
    assert not book.replica.mesh.in_sync
    assert book.replica.mesh.alarms() == (f"{HIGH} rejects this host: another host",)
    assert link_fact(book, HIGH) is None, "no frames come this way"
    book.session(3, LOW)
    assert not book.replica.mesh.in_sync, "a greeting is no conversation"
    book.hears(3, Digest(0))
    assert book.replica.mesh.in_sync, "somebody talks to us"
    book.session(4, HIGH)
    book.hears(4, Digest(0))
    assert book.replica.mesh.alarms() == ()


def test_link_is_held_for_a_minute_after_a_live_session_closes() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    effects = book.happens(LinkDown(LinkId(1), "EOF"))
    assert link_fact(book, HIGH) is not None, "its kernel still forwards"
    holds = [timer for timer in of(effects, SetTimer) if timer.name == f"mesh/hold/{HIGH}" and timer.due_ms]
    assert holds
    book.passes(60_000)
    book.fires(f"mesh/hold/{HIGH}")
    assert link_fact(book, HIGH) is None


def test_heartbeat_timeout_closes_the_connection_and_removes_the_link() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    assert reasons_to_hang_up(book, HEARTBEAT_MS) == reasons_to_hang_up(book, HEARTBEAT_MS) == []
    assert "nothing received" in reasons_to_hang_up(book, HEARTBEAT_MS)[0]
    assert link_fact(book, HIGH) is None


def test_local_agent_stall_does_not_trigger_a_heartbeat_timeout() -> None:
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    assert [bool(reasons_to_hang_up(book, ms)) for ms in (100_000, HEARTBEAT_MS, HEARTBEAT_MS)] == [False, False, True]


def reasons_to_hang_up(book: Playbook, after_ms: int) -> list[str]:
    book.passes(after_ms)
    return [hangup.reason for hangup in of(book.fires(HEARTBEAT), Hangup)]


def test_connection_limit_applies_to_inbound_and_outbound_connections() -> None:
    book = Playbook(config(connection_limit=1, targets=("10.0.0.7", "10.0.0.8")))
    assert len(of(book.start(), Dial)) == 1
    book.link(1, target="10.0.0.7")
    assert of(book.link(2), Hangup)[0].reason == "Connection limit reached (1)"


def test_connections_are_capped_at_the_broadcast_fan_out_of_the_datapath() -> None:
    book = Playbook(config(connection_limit=0, datapath=True))
    book.start()
    hangups = [of(book.link(number), Hangup) for number in range(1, 258)]
    assert not any(hangups[:256])
    assert hangups[256][0].reason == "Connection limit reached (256)"


def test_dial_backoff_grows_and_resets_when_a_session_is_established() -> None:
    book = Playbook(config(targets=("10.0.0.7",)))
    book.start()
    waits = []
    for _ in range(8):
        (timer,) = [t for t in of(book.happens(DialFailed("10.0.0.7", "no")), SetTimer) if t.name == "mesh/retry"]
        assert timer.due_ms is not None
        waits.append(timer.due_ms - book.now_ms)
        book.now_ms = timer.due_ms
        assert of(book.fires("mesh/retry"), Dial) == [Dial("10.0.0.7")]
    assert 1_000 <= waits[0] <= 3_000
    assert max(waits) <= 15_000 * 3 // 2
    assert waits[-1] > waits[0]
    book.happens(DialFailed("10.0.0.7", "no"))
    timers = [t for t in of(book.session(3, LOW), SetTimer) if t.name == "mesh/retry"]
    assert timers
    assert timers[0].due_ms is not None
    assert timers[0].due_ms - book.now_ms <= 3_000
