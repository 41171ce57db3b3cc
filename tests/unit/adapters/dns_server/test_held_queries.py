"""Tests how long, and how many, queries are held while records are missing."""

from adapters.dns_server.held_queries import HELD_MAX, HOLD_MS, HeldQueries
from adapters.dns_server.upstream import Client
from tests.unit.adapters.dns_server.in_process import Clock, FakeClient, question, result_of

QUERY = question("db")


def resolve(_query: bytes, _client: Client) -> bytes:
    return b"response"


def test_each_query_gets_servfail_at_its_own_deadline() -> None:
    clock, early, late = Clock(), FakeClient(), FakeClient()
    held = HeldQueries(clock)
    held.hold(QUERY, early, resolve)
    clock.now_ms += 1
    held.hold(QUERY, late, resolve)
    clock.now_ms += HOLD_MS - 1
    held.expire()
    held.release()
    assert (list(map(result_of, early.responses)), late.responses) == (["SERVFAIL"], [b"response"])


def test_query_beyond_the_limit_gets_servfail_at_once() -> None:
    held, client = HeldQueries(Clock()), FakeClient()
    assert [held.hold(QUERY, client, resolve) for _ in range(HELD_MAX)] == [None] * HELD_MAX
    assert result_of(held.hold(QUERY, client, resolve)) == "SERVFAIL"
    assert len(held) == HELD_MAX


def test_query_that_is_held_again_waits_for_the_next_release() -> None:
    held, client = HeldQueries(Clock()), FakeClient()
    held.hold(QUERY, client, lambda *request: held.hold(*request, resolve))
    held.release()
    assert client.responses == []
    held.release()
    assert client.responses == [b"response"]
