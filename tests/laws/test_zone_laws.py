"""Property test: the incrementally updated DNS zone and local names equal those rebuilt from any replicated state."""

import random

from hypothesis import given
from hypothesis import strategies as st

from core.config import Config
from core.context import Context
from core.dns.local_names import LocalNames
from core.dns.records import KINDS, Selection
from core.dns.zone import Zone
from core.facts.causes import reason_of
from core.facts.index import FactIndex
from core.facts.types import Body, NameRecord, PeerRecord, PortRecord, TextRecord, gone, put
from core.types import Instant, PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import update_zone

ME, ONE, TWO = (PeerName(f"02:00:00:00:00:0{digit}") for digit in (5, 7, 9))
A, B = address_of("10.32.0.1"), address_of("10.32.0.2")
WEB, ALL = "Web.weave.local.", "all.weave.local."
KEYS = ("dns/1", "dns/2", "srv/1", "txt/1")
BODIES: tuple[Body | None, ...] = (
    None,
    NameRecord("c1", WEB, A, -1, reason_of("attach"), 0),
    NameRecord("c1", WEB, B, 30, reason_of("attach"), 0),
    NameRecord("c2", ALL, A, -1, reason_of("dns-add"), 0),
    NameRecord("c2", "web.example.com.", A, -1, reason_of("dns-add"), 0),
    PortRecord("c1", WEB, "_http._tcp", 80, 0, 0, -1, 0),
    TextRecord("c1", WEB, ("x",), -1, 0),
    PeerRecord("n", "0", 6783, 0),
)
"""Any body can appear under any key, because peers can write arbitrary facts."""
STEP = st.tuples(
    st.sampled_from((ME, ONE, TWO)), st.integers(1, 2), st.sampled_from(KEYS), st.sampled_from(BODIES), st.booleans()
)


def context_of(facts: FactIndex) -> Context:
    return Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0))


@given(st.lists(STEP, max_size=12), st.lists(st.sampled_from((ONE, TWO)), max_size=4))
def test_incrementally_updated_zone_and_local_names_equal_rebuilt_ones(
    steps: list[tuple[PeerName, int, str, Body | None, bool]], reach: list[PeerName]
) -> None:
    facts = FactIndex(Origin(ME, 2))
    zone, local_names = Zone(context_of(facts)), LocalNames(context_of(facts))
    reached: tuple[PeerName, ...] = ()
    for seq, (peer, incarnation, key, body, refreshes) in enumerate(steps, start=1):
        incarnation = 2 if peer == ME else incarnation
        change = gone(key, NameRecord) if body is None else put(key, body)
        facts.absorb(Origin(peer, incarnation), (Fact(seq, change.key, change.kind, change.body),))
        if refreshes:
            reached = tuple(dict.fromkeys((*reached, *reach[seq % 4 : seq % 4 + 1])))
            update_zone(zone, reached, frozenset(reached))
    update_zone(zone, reached, frozenset(reached))
    rebuilt = Zone(context_of(facts))
    update_zone(rebuilt, reached, frozenset(reached))
    assert zone.describe() == rebuilt.describe()
    names = (WEB.lower(), ALL, "_http._tcp.web.weave.local.")
    assert [zone.answers(name) for name in names] == [rebuilt.answers(name) for name in names]
    local_facts = sorted((key, body) for kind in KINDS for key, body in facts.of(ME, kind))
    assert list(local_names.find(Selection())) == local_facts
    assert local_names.count == len(local_facts)
    selections = (Selection("c1"), Selection(name=ALL), Selection("c1", kinds=(TextRecord,)), Selection(addresses=(A,)))
    for selection in selections:
        assert list(local_names.find(selection)) == [(key, body) for key, body in local_facts if selection.has(body)]
