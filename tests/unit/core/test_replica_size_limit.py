"""Tests that input from peers cannot make a host exceed the size limit of its own replicated log."""

import pytest

from core.facts.causes import reason_of
from core.facts.keys import name_key, service_key
from core.facts.types import NameRecord, RingClaim, ServiceRecord, put
from core.ipam.address_range import universe_of
from core.types import address_of
from crdt.fact import STREAM_SIZE_MAX, Change, Origin
from tests.unit.core.busy_host import DOMAIN, BusyHost
from tests.unit.core.playbook import HIGH, LOW, ME, config

pytestmark = pytest.mark.system


def size_of_stream(host: BusyHost) -> int:
    stream = host.book.replica.store.stream(host.book.replica.facts.me)
    assert stream is not None, "the host has written facts"
    return stream.size


def test_adopting_oversized_previous_incarnations_stays_within_the_stream_limit() -> None:
    host = BusyHost()
    for incarnation in (1, 2):
        names = [f"n{incarnation}-{index}.{'long.' * 40}{DOMAIN}" for index in range(1_500)]
        host.hears(
            Origin(ME, incarnation),
            [put(name_key("c", name, 7), NameRecord("c", name, 7, -1, reason_of("x"), 1)) for name in names],
        )
    assert STREAM_SIZE_MAX * 3 // 4 < size_of_stream(host) < STREAM_SIZE_MAX


def test_endpoints_for_many_services_leave_stream_space_for_new_containers() -> None:
    host, container = BusyHost(), "a" * 64
    for number in range(100):
        host.attach(f"{container}{number}", f"container-{number}.{DOMAIN}")

    def service(name: str, port: int) -> Change:
        record = ServiceRecord(name, 1, "export", "tcp", port, (), (f"{container}7:{port}",), (), "tcp", 1)
        return put(service_key(name), record)

    host.hears(Origin(LOW, 1), [service(f"{port}{'s' * 57}", port) for port in range(1_000, 2_100)])
    assert size_of_stream(host) > STREAM_SIZE_MAX // 2
    assert host.attach("late").startswith("10.32.0."), "there is room for another container"


def test_heavily_fragmented_ring_does_not_crash_the_agent() -> None:
    host = BusyHost(config(datapath=True, universe=universe_of("10.32.0.0/12")))
    lo = address_of("10.40.0.0")
    for peer in (LOW, HIGH, "02:00:00:00:00:0a"):
        pieces = ((at, (ME, LOW)[at % 2]) for at in range(lo, lo + 2_300))
        claims = [
            put(f"ring/{{ring}}/{at:x}", RingClaim(at, at + 1, 0, 5, owner, 0, "x" * 250, 1)) for at, owner in pieces
        ]
        host.hears(Origin(peer, 1), claims)
        lo += 2_300
    assert size_of_stream(host) > STREAM_SIZE_MAX // 2
