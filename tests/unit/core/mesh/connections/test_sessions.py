"""Tests peer sessions: the Hello exchange, tie-breaking between duplicate connections, and detecting a lost peer."""

import pytest

from core.effects import Dial, Effect, Hangup, Send, SetTimer
from core.events import DialFailed, LinkDown, ProtocolViolated
from core.mesh.connections.sessions import CLOSED_SHOWN_MS, HEARTBEAT, HEARTBEAT_MS, QUEUED_MAX
from core.protocol.messages import Buckets, Digest, Heartbeat, Hello
from core.types import LinkId, PeerName
from tests.support.problems import problem_lines
from tests.unit.core.mesh.connections.peers import link_fact
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, config, hello, of, sent


def test_hello_is_sent_as_soon_as_a_connection_opens() -> None:
    host = Playbook()
    host.start()
    assert [message.peer for message in sent(host.link(1), Hello)] == [ME]


def test_hello_establishes_the_link_and_triggers_a_digest_exchange() -> None:
    host = Playbook()
    host.start()
    effects = host.session(1, HIGH)
    assert sent(effects, Digest)
    fact = link_fact(host, HIGH)
    assert fact is not None
    assert fact.established


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (Heartbeat(), "Heartbeat before Hello"),
        (Digest(1), "Digest before Hello"),
        (hello(HIGH, protocol_min=9, protocol_max=9), "the peer supports protocol versions 9..9"),
        (hello(HIGH, protocol_min=1, protocol_max=1), "the peer supports protocol versions 1..1"),
        (hello(ME, uid=1), "another host has this host's name"),
    ],
)
def test_a_connection_without_a_proper_hello_is_closed_with_a_reason(message: object, reason: str) -> None:
    host = Playbook()
    host.start()
    host.link(1)
    hangups = of(host.hears(1, message), Hangup)  # type: ignore[arg-type]  # all of them are messages
    assert len(hangups) == 1
    assert reason in hangups[0].reason
    lines = host.replica.mesh.describe().connections
    assert any(line.state == "failed" and reason in line.info for line in lines), "the status reports the failure"
    (before,) = host.replica.mesh.describe().connections
    host.advance(CLOSED_SHOWN_MS - 1_000)
    host.fire_timer(HEARTBEAT)
    (line,) = host.replica.mesh.describe().connections
    assert (before.info.endswith("(0 s ago)"), line.info.endswith("(599 s ago)")) == (True, True)
    assert line.attributes == before.attributes
    host.advance(1_000)
    host.fire_timer(HEARTBEAT)
    assert host.replica.mesh.describe().connections == ()
    assert link_fact(host, HIGH) is None


def test_connection_is_closed_when_the_handshake_times_out() -> None:
    host = Playbook()
    host.start()
    host.link(1)
    assert "no Hello" in of(host.fire_timer("mesh/handshake/1"), Hangup)[0].reason


def test_second_hello_closes_the_connection() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    assert "a second Hello" in of(host.hears(1, hello(HIGH)), Hangup)[0].reason


def test_protocol_violation_closes_only_the_offending_session() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    host.session(2, LOW)
    effects = host.happens(ProtocolViolated(LinkId(1), "a frame of 9 GiB"))
    assert [hangup.link for hangup in of(effects, Hangup)] == [1]
    assert set(host.replica.mesh.sessions.links) == {LOW}


def test_a_target_that_turns_out_to_be_this_host_is_never_dialled_again() -> None:
    host = Playbook(config(targets=("10.0.0.5",)))
    assert of(host.start(), Dial) == [Dial("10.0.0.5")]
    (own_hello,) = sent(host.link(1, target="10.0.0.5"), Hello)
    assert "Cannot connect to ourself" in of(host.hears(1, own_hello), Hangup)[0].reason
    host.advance(1_000_000)
    assert of(host.fire_timer("mesh/retry"), Dial) == []


@pytest.mark.parametrize(("peer", "kept"), [(LOW, "inbound"), (HIGH, "outbound")])
def test_duplicate_connection_dialled_by_the_lower_peer_name_is_kept(peer: PeerName, kept: str) -> None:
    for first in ("inbound", "outbound"):
        host = Playbook(config(targets=("10.0.0.9",)))
        host.start()
        order = ("inbound", "outbound") if first == "inbound" else ("outbound", "inbound")
        for number, direction in enumerate(order, start=1):
            host.link(number, target="10.0.0.9" if direction == "outbound" else None)
            host.hears(number, hello(peer, dial=0 if direction == "outbound" else 1))
        session = host.replica.mesh.sessions.session(peer)
        assert session is not None
        assert session.outbound == (kept == "outbound"), f"{first} first"


def liveness_checks(effects: list[Effect]) -> list[tuple[LinkId, int]]:
    """Return the link and the request number of each liveness check that was sent."""
    sends = [(send.link, send.message) for send in of(effects, Send)]
    return [(link, message.asks) for link, message in sends if isinstance(message, Heartbeat) and message.asks]


def test_a_restarted_peer_replaces_its_old_connection_once_that_is_known_to_be_dead() -> None:
    for is_closed in (True, False):
        host = Playbook()
        host.start()
        host.session(1, HIGH, uid=1, dial=5)
        assert liveness_checks(host.session(2, HIGH, uid=2, dial=1)) == [(1, 1)]
        assert host.hears(2, Digest(0)) == [], "messages on the new connection are queued"
        effects = host.link_down(1) if is_closed else host.fire_timer("mesh/answer/2")
        assert host.replica.mesh.sessions.links[HIGH] == 2
        assert [(send.link, type(send.message)) for send in of(effects, Send)][-1] == (2, Buckets), (
            "the queued messages are now processed"
        )
        assert link_fact(host, HIGH) is not None
        assert problem_lines(host.replica.mesh) == ()


def test_heartbeat_liveness_request_is_answered_with_its_number() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    assert sent(host.hears(1, Heartbeat(asks=7)), Heartbeat) == [Heartbeat(answers=7)]


def test_unrelated_heartbeat_reply_does_not_reject_the_new_connection() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH, uid=1)
    host.session(2, HIGH, uid=2)
    assert of(host.hears(1, Heartbeat(answers=9)), Hangup) == []
    assert of(host.hears(1, Heartbeat()), Hangup) == []


def test_waiting_connection_is_closed_when_its_message_queue_overflows() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH, uid=1)
    host.session(2, HIGH, uid=2)
    for _ in range(QUEUED_MAX - 1):
        assert host.hears(2, Digest(0)) == []
    assert [hangup.link for hangup in of(host.hears(2, Digest(0)), Hangup)] == [2]


def test_link_is_held_for_a_minute_after_a_live_session_closes() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    effects = host.happens(LinkDown(LinkId(1), "EOF"))
    assert link_fact(host, HIGH) is not None, "the peer's kernel still forwards"
    hold_timers = [timer for timer in of(effects, SetTimer) if timer.name == f"mesh/hold/{HIGH}" and timer.due_ms]
    assert hold_timers
    host.advance(60_000)
    host.fire_timer(f"mesh/hold/{HIGH}")
    assert link_fact(host, HIGH) is None


def test_heartbeat_timeout_closes_the_connection_and_removes_the_link() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    assert close_reasons_after(host, HEARTBEAT_MS) == close_reasons_after(host, HEARTBEAT_MS) == []
    assert "nothing received" in close_reasons_after(host, HEARTBEAT_MS)[0]
    assert link_fact(host, HIGH) is None


def test_local_agent_stall_does_not_trigger_a_heartbeat_timeout() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    assert [bool(close_reasons_after(host, ms)) for ms in (100_000, HEARTBEAT_MS, HEARTBEAT_MS)] == [False, False, True]


def close_reasons_after(host: Playbook, after_ms: int) -> list[str]:
    host.advance(after_ms)
    return [hangup.reason for hangup in of(host.fire_timer(HEARTBEAT), Hangup)]


def test_connection_limit_applies_to_inbound_and_outbound_connections() -> None:
    host = Playbook(config(connection_limit=1, targets=("10.0.0.7", "10.0.0.8")))
    assert len(of(host.start(), Dial)) == 1
    host.link(1, target="10.0.0.7")
    assert of(host.link(2), Hangup)[0].reason == "Connection limit reached (1)"


def test_dial_backoff_grows_and_resets_when_a_session_is_established() -> None:
    host = Playbook(config(targets=("10.0.0.7",)))
    host.start()
    waits = []
    for _ in range(8):
        (timer,) = [t for t in of(host.happens(DialFailed("10.0.0.7", "no")), SetTimer) if t.name == "mesh/retry"]
        assert timer.due_ms is not None
        waits.append(timer.due_ms - host.now_ms)
        host.now_ms = timer.due_ms
        assert of(host.fire_timer("mesh/retry"), Dial) == [Dial("10.0.0.7")]
    assert 1_000 <= waits[0] <= 3_000
    assert max(waits) <= 15_000 * 3 // 2
    assert waits[-1] > waits[0]
    host.happens(DialFailed("10.0.0.7", "no"))
    timers = [t for t in of(host.session(3, LOW), SetTimer) if t.name == "mesh/retry"]
    assert timers
    assert timers[0].due_ms is not None
    assert timers[0].due_ms - host.now_ms <= 3_000
