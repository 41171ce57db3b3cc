"""Tests which transports count as up, and for how long, while either end's probe process is dead, hung or starting."""

from __future__ import annotations

from core.effects import SetTimer
from core.events import KernelDumped
from core.kernel.objects import FASTDP, SLEEVE, Tunnel
from core.mesh.transport_selection import (
    ASSUMED_MS,
    HANDOVER_MS,
    PROBER,
    PROBER_DOWN_NOTICE_MS,
    PROBER_DOWN_TIMER,
    PROBER_DOWN_VALID_MS,
    TIMER,
)
from core.protocol.messages import Heartbeat
from tests.unit.core.frames import NEXT, SESSION, Frames
from tests.unit.core.playbook import HIGH, of, sent


def test_fastdp_stays_up_for_a_grace_period_while_a_new_prober_gets_no_reply() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_down(FASTDP, session=NEXT)
    book.goes_down(SLEEVE, session=NEXT)
    assert book.choice == (True, FASTDP), "the far end's may be starting still"
    book.passes(2 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")


def test_failed_assumed_transport_is_dropped_when_another_is_confirmed() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_up(SLEEVE, NEXT)
    book.goes_down(FASTDP, session=NEXT)
    assert book.choice == (True, SLEEVE)


def test_fastdp_stays_up_if_the_session_drops_again_before_a_probe_result() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_down(SLEEVE, session=NEXT)
    book.loses(2)
    for _ in range(4):
        book.passes(ASSUMED_MS)
        book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP)


def test_transports_stay_assumed_while_a_lost_prober_restarts() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_up(SLEEVE)
    book.goes_up(FASTDP)
    book.happens(KernelDumped(book.replica.desired()))
    book.goes_down(FASTDP)
    assert book.choice == (True, SLEEVE)
    book.goes_up(FASTDP)
    lost = tuple(item for item in book.replica.desired() if not isinstance(item, Tunnel))
    book.happens(KernelDumped(lost))
    assert book.choice == (True, FASTDP)
    book.passes(10 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP), "the kernels need no prober"
    book.goes_down(FASTDP, "nothing heard")
    assert book.choice == (True, FASTDP), "the far end's may have gone silent too"
    book.passes(2 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")


def test_prober_crash_takes_down_the_sleeve_but_not_fastdp() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(SLEEVE)
    book.goes_down(PROBER, "the sleeve's process died")
    assert book.choice == (True, SLEEVE), "another one is there in a moment"
    book.passes(2 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")
    book.goes_up(FASTDP)
    book.goes_down(PROBER, "the sleeve's process died")
    book.passes(10 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP)


def test_old_sleeve_counts_as_up_until_the_handover_times_out_or_it_crashes() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(SLEEVE)
    book.loses(1)
    for session, happens in ((NEXT, 0), (SESSION, 1)):
        book.opens(2 + happens, session)
        if happens:
            book.goes_down(PROBER, "the sleeve's process died", session)
        book.passes(3 * ASSUMED_MS)
        book.fires(TIMER + HIGH)
        assert book.choice == ((False, "") if happens else (True, SLEEVE))
        if not happens:
            book.passes(HANDOVER_MS)
            book.fires(TIMER + HIGH)
            assert book.choice == (False, ""), "it never came"
            book.goes_up(SLEEVE, session)
            book.loses(2)


def test_heartbeats_report_when_the_prober_goes_down_and_recovers() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_up(FASTDP)
    assert [message.is_unprobed for message in sent(book.fires(PROBER_DOWN_TIMER), Heartbeat)] == []
    timers = of(book.goes_down(PROBER, "the sleeve's process died"), SetTimer)
    assert SetTimer(PROBER_DOWN_TIMER, book.now_ms) in timers
    for _ in range(2):
        effects = book.fires(PROBER_DOWN_TIMER)
        assert [message.is_unprobed for message in sent(effects, Heartbeat)] == [True]
        assert SetTimer(PROBER_DOWN_TIMER, book.now_ms + PROBER_DOWN_NOTICE_MS) in of(effects, SetTimer)
        book.passes(PROBER_DOWN_NOTICE_MS)
    book.goes_up(FASTDP)
    effects = book.fires(PROBER_DOWN_TIMER)
    assert [message.is_unprobed for message in sent(effects, Heartbeat)] == [False]
    assert PROBER_DOWN_TIMER not in [timer.name for timer in of(effects, SetTimer)]


def test_probe_failures_are_ignored_while_the_neighbours_prober_is_down() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(SLEEVE)
    book.goes_up(FASTDP)
    book.hears(1, Heartbeat(is_unprobed=True))
    book.goes_down(SLEEVE, "nothing heard")
    book.goes_down(FASTDP, "nothing heard")
    assert book.choice == (True, FASTDP)
    for _ in range(20):
        book.passes(PROBER_DOWN_NOTICE_MS)
        book.hears(1, Heartbeat(is_unprobed=True))
        book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP)
    book.hears(1, Heartbeat())
    book.passes(ASSUMED_MS - 1)
    book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP), "it has just begun"
    book.passes(ASSUMED_MS + 1)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")


def test_probe_failures_count_again_when_the_prober_down_notice_expires() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.passes(2 * ASSUMED_MS)
    book.hears(1, Heartbeat(is_unprobed=True))
    book.goes_down(FASTDP, "nothing heard")
    book.passes(PROBER_DOWN_VALID_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")


def test_late_prober_down_notice_restores_a_path_that_was_marked_down() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.goes_down(FASTDP, "nothing heard")
    assert book.choice == (False, "")
    book.hears(1, Heartbeat(is_unprobed=True))
    assert book.choice == (True, FASTDP)


def test_failed_path_is_dropped_immediately_while_both_probers_run() -> None:
    for is_sleeve_up in (False, True):
        book = Frames()
        book.opens(1)
        book.goes_up(FASTDP)
        if is_sleeve_up:
            book.goes_up(SLEEVE)
        book.hears(1, Heartbeat())
        book.goes_down(FASTDP, "nothing heard")
        assert book.choice == ((True, SLEEVE) if is_sleeve_up else (False, ""))


def test_a_transport_that_is_up_needs_no_confirmation_when_the_neighbours_prober_is_back() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.hears(1, Heartbeat(is_unprobed=True))
    book.hears(1, Heartbeat())
    book.passes(10 * ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (True, FASTDP)
