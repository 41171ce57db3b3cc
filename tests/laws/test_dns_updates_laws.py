"""Property test: a DNS server that receives incremental updates has the same records as one that gets a full sync."""

import random

from hypothesis import given
from hypothesis import strategies as st

from core.config import Config
from core.context import Context
from core.dns.answer_types import NameAnswers
from core.dns.reachability_hold import TIMER
from core.dns.zone import Zone
from core.effects import ServeNames
from core.events import DnsServerStarted
from core.facts.causes import reason_of
from core.facts.index import FactIndex
from core.facts.keys import name_key
from core.facts.types import NameRecord, gone, put
from core.types import Address, Instant, PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import update_zone

PEERS = tuple(PeerName(f"02:00:00:00:00:0{number}") for number in range(1, 5))
ME = PEERS[0]
NAMES = ("web.weave.local.", "Web.weave.local.", "api.weave.local.", "x.example.com.")
BASE = address_of("10.32.0.0")

write_steps = st.tuples(
    st.just("say"), st.sampled_from(PEERS), st.integers(1, 2), st.sampled_from(NAMES), st.integers(0, 2), st.booleans()
)
peer_sets = st.frozensets(st.sampled_from(PEERS[1:]))
reach_steps = st.tuples(st.just("reach"), peer_sets.map(sorted), peer_sets)
expiry_steps = st.tuples(st.just("expire"), st.sampled_from(PEERS[1:]))
full_sync_steps = st.tuples(st.just("ask"))


def zone_on(facts: FactIndex) -> tuple[Zone, Context]:
    context = Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0))
    return Zone(context), context


@given(st.lists(st.one_of(write_steps, write_steps, reach_steps, expiry_steps, full_sync_steps), max_size=40))
def test_incremental_dns_updates_equal_a_full_sync(steps: list[tuple[object, ...]]) -> None:
    facts = FactIndex(Origin(ME, 1))
    zone, context = zone_on(facts)
    served: dict[str, NameAnswers] = {}
    seqs: dict[Origin, int] = {}
    for step in steps:
        match step:
            case ("say", str() as peer, int() as incarnation, str() as name, int() as offset, bool() as is_gone):
                origin = Origin(peer, incarnation if peer != ME else 1)
                seqs[origin] = seqs.get(origin, 0) + 1
                address = Address(BASE + offset)
                key = name_key("c", name, address)
                change = (
                    gone(key, NameRecord) if is_gone else put(key, NameRecord("c", name, address, -1, reason_of(""), 0))
                )
                facts.absorb(origin, (Fact(seqs[origin], change.key, change.kind, change.body),))
                zone.facts_changed()
            case ("reach", list() as peers, frozenset() as connected):
                update_zone(zone, peers, connected)
            case ("expire", str() as peer):
                zone.timer(TIMER + peer)
            case _:
                zone.asked(DnsServerStarted())
        for effect in context.effects:
            if isinstance(effect, ServeNames):
                served = {} if effect.is_full_sync else served
                served.update((name.key, name) for name in effect.names)
        context.effects.clear()
    zone.asked(DnsServerStarted())
    (full_sync,) = context.effects
    assert isinstance(full_sync, ServeNames)
    incremental = {key: name for key, name in served.items() if name != NameAnswers(key)}
    assert incremental == {name.key: name for name in full_sync.names}
    rebuilt, rebuilt_context = zone_on(facts)
    update_zone(rebuilt, zone.reached, frozenset())
    rebuilt.asked(DnsServerStarted())
    fresh = {
        name.key: name for effect in rebuilt_context.effects if isinstance(effect, ServeNames) for name in effect.names
    }
    present = {entry.peer for entry in zone.describe() if entry.is_present}
    if present <= {ME, *zone.reached}:
        assert fresh == incremental, "no host is in its hold-down period, so the records depend only on the facts"
