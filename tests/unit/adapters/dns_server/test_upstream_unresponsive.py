"""Tests the order in which upstream servers are queried while some are unresponsive."""

from adapters.dns_server.upstream import SILENT_MS, UNRESPONSIVE_RETRY_MS, Silence

FIRST, SECOND, THIRD = ((f"192.0.2.{number}", 53) for number in (1, 2, 3))
ALL = ((FIRST, False), (SECOND, False), (THIRD, False))


def test_upstream_is_marked_unresponsive_after_a_timeout_until_it_responds() -> None:
    silence, target = Silence(), ALL[0]
    assert not silence.is_silent(target, 0)
    for at_ms in (1_000, 1_500):
        silence.record_query(target, at_ms)
    assert not silence.is_silent(target, 1_000 + SILENT_MS - 1)
    assert silence.is_silent(target, 1_000 + SILENT_MS)
    silence.record_response(target)
    assert not silence.is_silent(target, 9_000)
    assert not silence.is_silent((FIRST, True), 9_000), "TCP is tracked separately"


def test_upstream_is_down_only_after_a_later_query_is_lost_too() -> None:
    silence, target = Silence(), ALL[0]
    for at_ms in (0, 1, SILENT_MS - 1):
        silence.record_query(target, at_ms)
    assert silence.ordered(ALL, 60_000) == list(ALL)
    silence.record_query(target, 60_000)
    assert not silence.is_down(target, 60_000 + SILENT_MS - 1)
    assert silence.is_down(target, 60_000 + SILENT_MS)


def test_unresponsive_upstreams_are_tried_last_and_retried_periodically() -> None:
    silence = Silence()
    assert silence.ordered(ALL, 0) == list(ALL)
    for at_ms in (-SILENT_MS, 0):
        silence.record_query(ALL[0], at_ms)
        silence.record_query(ALL[1], at_ms + 100)
    assert silence.ordered(ALL, 100 + SILENT_MS) == [ALL[2], ALL[0], ALL[1]]
    assert silence.ordered(ALL, UNRESPONSIVE_RETRY_MS) == [ALL[0], ALL[2], ALL[1]]
    silence.record_query(ALL[0], UNRESPONSIVE_RETRY_MS)
    assert silence.ordered(ALL, UNRESPONSIVE_RETRY_MS) == [ALL[2], ALL[1], ALL[0]]
    silence.record_response(ALL[0])
    silence.record_response(ALL[1])
    assert silence.ordered(ALL, 2 * UNRESPONSIVE_RETRY_MS) == list(ALL)
