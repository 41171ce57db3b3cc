"""Tests which transports count as up, and for how long, while either end's probe process is dead, hung or starting."""

from core.effects import SetTimer
from core.events import KernelDumped
from core.kernel.objects import FASTDP, SLEEVE, Tunnel
from core.mesh.transports.transport_selection import (
    ASSUMED_MS,
    HANDOVER_MS,
    PROBER,
    PROBER_DOWN_NOTICE_MS,
    PROBER_DOWN_TIMER,
    PROBER_DOWN_VALID_MS,
    TIMER,
)
from core.protocol.messages import Heartbeat
from tests.unit.core.frames import NEXT_SESSION, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH, of, sent


def test_fastdp_stays_up_for_a_grace_period_while_a_new_prober_gets_no_reply() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_down(FASTDP, session=NEXT_SESSION)
    host.path_down(SLEEVE, session=NEXT_SESSION)
    assert host.link_state == (True, FASTDP), "the remote prober may still be starting"
    host.advance(2 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")


def test_failed_assumed_transport_is_dropped_when_another_is_confirmed() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_up(SLEEVE, NEXT_SESSION)
    host.path_down(FASTDP, session=NEXT_SESSION)
    assert host.link_state == (True, SLEEVE)


def test_fastdp_stays_up_if_the_session_drops_again_before_a_probe_result() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_down(SLEEVE, session=NEXT_SESSION)
    host.link_down(2)
    for _ in range(4):
        host.advance(ASSUMED_MS)
        host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP)


def test_transports_stay_assumed_while_a_lost_prober_restarts() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(SLEEVE)
    host.path_up(FASTDP)
    host.happens(KernelDumped(host.replica.desired()))
    host.path_down(FASTDP)
    assert host.link_state == (True, SLEEVE)
    host.path_up(FASTDP)
    without_tunnels = tuple(item for item in host.replica.desired() if not isinstance(item, Tunnel))
    host.happens(KernelDumped(without_tunnels))
    assert host.link_state == (True, FASTDP)
    host.advance(10 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP), "kernel forwarding does not depend on the prober"
    host.path_down(FASTDP, "nothing heard")
    assert host.link_state == (True, FASTDP), "the remote prober may be down too"
    host.advance(2 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")


def test_prober_crash_takes_down_the_sleeve_but_not_fastdp() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(SLEEVE)
    host.path_down(PROBER, "the sleeve's process died")
    assert host.link_state == (True, SLEEVE), "the sleeve process restarts shortly"
    host.advance(2 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")
    host.path_up(FASTDP)
    host.path_down(PROBER, "the sleeve's process died")
    host.advance(10 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP)


def test_old_sleeve_counts_as_up_until_the_handover_times_out_or_it_crashes() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(SLEEVE)
    host.link_down(1)
    for session, crashes in ((NEXT_SESSION, 0), (SESSION, 1)):
        host.accept(2 + crashes, session)
        if crashes:
            host.path_down(PROBER, "the sleeve's process died", session)
        host.advance(3 * ASSUMED_MS)
        host.fire_timer(TIMER + HIGH)
        assert host.link_state == ((False, "") if crashes else (True, SLEEVE))
        if not crashes:
            host.advance(HANDOVER_MS)
            host.fire_timer(TIMER + HIGH)
            assert host.link_state == (False, ""), "the handover timed out"
            host.path_up(SLEEVE, session)
            host.link_down(2)


def test_heartbeats_report_when_the_prober_goes_down_and_recovers() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    assert [message.is_unprobed for message in sent(host.fire_timer(PROBER_DOWN_TIMER), Heartbeat)] == []
    timers = of(host.path_down(PROBER, "the sleeve's process died"), SetTimer)
    assert SetTimer(PROBER_DOWN_TIMER, host.now_ms) in timers
    for _ in range(2):
        effects = host.fire_timer(PROBER_DOWN_TIMER)
        assert [message.is_unprobed for message in sent(effects, Heartbeat)] == [True]
        assert SetTimer(PROBER_DOWN_TIMER, host.now_ms + PROBER_DOWN_NOTICE_MS) in of(effects, SetTimer)
        host.advance(PROBER_DOWN_NOTICE_MS)
    host.path_up(FASTDP)
    effects = host.fire_timer(PROBER_DOWN_TIMER)
    assert [message.is_unprobed for message in sent(effects, Heartbeat)] == [False]
    assert PROBER_DOWN_TIMER not in [timer.name for timer in of(effects, SetTimer)]


def test_probe_failures_are_ignored_while_the_neighbours_prober_is_down() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(SLEEVE)
    host.path_up(FASTDP)
    host.hears(1, Heartbeat(is_unprobed=True))
    host.path_down(SLEEVE, "nothing heard")
    host.path_down(FASTDP, "nothing heard")
    assert host.link_state == (True, FASTDP)
    for _ in range(20):
        host.advance(PROBER_DOWN_NOTICE_MS)
        host.hears(1, Heartbeat(is_unprobed=True))
        host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP)
    host.hears(1, Heartbeat())
    host.advance(ASSUMED_MS - 1)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP), "the remote prober has only just restarted"
    host.advance(ASSUMED_MS + 1)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")


def test_probe_failures_count_again_when_the_prober_down_notice_expires() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.advance(2 * ASSUMED_MS)
    host.hears(1, Heartbeat(is_unprobed=True))
    host.path_down(FASTDP, "nothing heard")
    host.advance(PROBER_DOWN_VALID_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")


def test_late_prober_down_notice_restores_a_path_that_was_marked_down() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.path_down(FASTDP, "nothing heard")
    assert host.link_state == (False, "")
    host.hears(1, Heartbeat(is_unprobed=True))
    assert host.link_state == (True, FASTDP)


def test_failed_path_is_dropped_immediately_while_both_probers_run() -> None:
    for is_sleeve_up in (False, True):
        host = DatapathHost()
        host.accept(1)
        host.path_up(FASTDP)
        if is_sleeve_up:
            host.path_up(SLEEVE)
        host.hears(1, Heartbeat())
        host.path_down(FASTDP, "nothing heard")
        assert host.link_state == ((True, SLEEVE) if is_sleeve_up else (False, ""))


def test_a_transport_that_is_up_needs_no_confirmation_when_the_neighbours_prober_is_back() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.hears(1, Heartbeat(is_unprobed=True))
    host.hears(1, Heartbeat())
    host.advance(10 * ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, FASTDP)
