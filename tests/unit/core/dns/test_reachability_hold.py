"""Tests that DNS records of other hosts are served while those hosts are reachable, and for a grace period after."""

import random

import pytest

from core.config import Config
from core.context import Context
from core.dns.reachability_hold import HOLD_DOWN_MS, START_MS, TIMER
from core.dns.zone import Zone
from core.effects import ServeNames, SetTimer
from core.facts.causes import reason_of
from core.facts.index import FactIndex
from core.facts.keys import name_key
from core.facts.types import NameRecord, gone, put
from core.types import Address, Instant, PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import update_zone

ME, OTHER = PeerName("02:00:00:00:00:05"), PeerName("02:00:00:00:00:09")
A, B = address_of("10.32.0.1"), address_of("10.32.0.2")
WEB = "web.weave.local."
HOLD_DOWN_TIMER = TIMER + OTHER


class ZoneHarness:
    """A zone, and the records that it has sent to the DNS server."""

    def __init__(self) -> None:
        facts = FactIndex(Origin(ME, 1))
        self.context = Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0))
        self.zone = Zone(self.context)
        self.served: dict[str, list[tuple[Address, int]]] = {}
        self.timers: dict[str, int | None] = {}
        self._seqs: dict[tuple[PeerName, int], int] = {}
        self.set_reachable()

    def publish(
        self, peer: PeerName, name: str, address: Address, *, incarnation: int = 1, is_withdrawn: bool = False
    ) -> None:
        key = name_key("c1", name, address)
        record = NameRecord("c1", name, address, -1, reason_of("dns-add"), 0)
        change = gone(key, NameRecord) if is_withdrawn else put(key, record)
        seq = self._seqs[peer, incarnation] = self._seqs.get((peer, incarnation), 0) + 1
        self.context.facts.absorb(Origin(peer, incarnation), (Fact(seq, change.key, change.kind, change.body),))
        self._settle(self.zone.facts_changed)

    def set_reachable(self, *peers: PeerName) -> None:
        self._settle(lambda: update_zone(self.zone, peers, frozenset((ME, *peers))))

    def set_connected(self, *peers: PeerName) -> None:
        self._settle(lambda: update_zone(self.zone, (), frozenset((ME, *peers))))

    def fire_timer(self, name: str) -> None:
        self._settle(lambda: self.zone.timer(name))

    def answers(self, name: str = WEB) -> list[tuple[Address, int]]:
        return self.served.get(name, [])

    def _settle(self, action: object) -> None:
        action()  # type: ignore[operator]  # a function without arguments
        effects, self.context.effects = self.context.effects, []
        for effect in effects:
            if isinstance(effect, ServeNames):
                for name in effect.names:
                    self.served[name.key] = [(host.address, host.rank) for host in name.hosts]
            elif isinstance(effect, SetTimer):
                self.timers[effect.name] = effect.due_ms


@pytest.fixture
def server() -> ZoneHarness:
    return ZoneHarness()


def test_local_records_rank_first_and_remote_ones_need_a_reachable_host(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.publish(ME, WEB, B)
    assert server.answers() == [(B, 0)]
    server.set_reachable(OTHER)
    assert server.answers() == [(B, 0), (A, 1)]


def test_records_are_withheld_after_the_hold_down_and_restored_on_reconnect(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_reachable(OTHER)
    server.set_reachable()
    assert server.answers() == [(A, 1)]
    assert server.timers[HOLD_DOWN_TIMER] == server.context.at.mono_ms + HOLD_DOWN_MS
    server.fire_timer(HOLD_DOWN_TIMER)
    assert server.answers() == []
    assert [entry.is_present for entry in server.zone.describe()] == [False]
    server.set_reachable(OTHER)
    assert server.answers() == [(A, 1)]


def test_outage_shorter_than_the_hold_down_does_not_change_dns_answers(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_reachable(OTHER)
    server.set_reachable()
    server.set_reachable(OTHER)
    assert server.timers[HOLD_DOWN_TIMER] is None
    assert server.context.marks["names.back-in-time"] == 1
    server.fire_timer(HOLD_DOWN_TIMER)
    assert server.answers() == [(A, 1)]


def test_records_of_connected_hosts_are_served_during_the_startup_grace_period(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_connected(OTHER)
    for passed_ms in (HOLD_DOWN_MS, 2 * HOLD_DOWN_MS):
        server.context.at = Instant(passed_ms + 1_000, passed_ms)
        server.fire_timer(HOLD_DOWN_TIMER)
        assert server.answers() == [(A, 1)]
    server.context.at = Instant(START_MS + 1_000, START_MS)
    server.fire_timer(HOLD_DOWN_TIMER)
    assert server.answers() == []


def test_records_of_a_reconnected_host_are_served_provisionally_without_a_route(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_reachable(OTHER)
    server.set_reachable()
    server.fire_timer(HOLD_DOWN_TIMER)
    server.set_connected(OTHER)
    assert server.answers() == [(A, 1)]
    server.fire_timer(HOLD_DOWN_TIMER)
    assert server.answers() == []
    server.set_reachable(OTHER)
    assert server.answers() == [(A, 1)]


def test_records_are_withheld_if_only_the_control_connection_remains(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_reachable(OTHER)
    server.set_connected(OTHER)
    server.fire_timer(HOLD_DOWN_TIMER)
    assert server.answers() == []
    server.set_connected(OTHER)
    assert server.answers() == []


def test_record_changes_during_a_partition_are_served_after_it_heals(server: ZoneHarness) -> None:
    server.publish(OTHER, WEB, A)
    server.set_reachable(OTHER)
    server.set_reachable()
    server.fire_timer(HOLD_DOWN_TIMER)
    server.publish(OTHER, WEB, A, is_withdrawn=True)
    server.publish(OTHER, WEB, B)
    server.set_reachable(OTHER)
    assert server.answers() == [(B, 1)]


def test_records_of_a_previous_incarnation_are_never_served_again(server: ZoneHarness) -> None:
    server.set_reachable(OTHER)
    server.publish(OTHER, WEB, A)
    server.publish(OTHER, "api.weave.local.", B, incarnation=2)
    assert server.answers() == []
    server.publish(OTHER, WEB, B, incarnation=1)
    assert server.answers() == []


@pytest.mark.parametrize("name", ["web.example.com.", "web", "a b.weave.local.", "weave.local.", "."])
def test_peer_records_with_invalid_or_out_of_domain_names_are_ignored(server: ZoneHarness, name: str) -> None:
    server.set_reachable(OTHER)
    server.publish(OTHER, name, A)
    assert server.served == {}
