"""Property tests of services: their state is independent of update order, and any target is parsed or rejected."""

import random

from hypothesis import given
from hypothesis import strategies as st

from core.config import Config
from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import endpoint_key, service_key
from core.facts.types import EndpointRecord, ServiceRecord, gone, put
from core.services.build_status import LocalFindings, describe
from core.services.listeners import EndpointSelection, HostState, compute_listeners
from core.services.local_endpoints import LocalEndpoints
from core.services.registry import EXPORT, IMPORT, REMOVED, ServiceRegistry
from core.services.target import Target, target_of
from core.types import Instant, PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.support.memory import held_size

PEERS = tuple(PeerName(f"02:00:00:00:00:0{number}") for number in range(1, 4))
ME = PEERS[0]
NAMES = ("web", "db")
TARGETS = ("web:80", "10.32.0.7:80", "[fd00::7]:81")
BASE = address_of("10.32.0.0")

names = st.sampled_from(NAMES)
targets = st.lists(st.sampled_from((*TARGETS, "no target")), max_size=2).map(tuple)
services = st.builds(
    ServiceRecord,
    name=names,
    revision=st.integers(1, 4),
    kind=st.sampled_from((EXPORT, IMPORT, REMOVED, "of tomorrow")),
    protocol=st.sampled_from(("tcp", "udp", "sctp")),
    port=st.integers(-1, 70_000),
    hosts=st.lists(st.sampled_from(PEERS), max_size=2).map(tuple),
    targets=targets,
    former=targets,
    check=st.just("tcp"),
    at_ms=st.just(0),
)
endpoints = st.builds(
    EndpointRecord,
    service=names,
    target=st.sampled_from(TARGETS),
    address=st.integers(0, 3).map(lambda last: BASE + last if last else 0),
    prefix=st.just(24),
    port=st.integers(0, 2),
    at_ms=st.just(0),
)
steps = st.lists(st.tuples(st.sampled_from(PEERS), st.one_of(services, endpoints), st.booleans()), max_size=30)


def registry_on(facts: FactIndex) -> ServiceRegistry:
    return ServiceRegistry(Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0)))


@given(steps)
def test_incrementally_updated_service_registry_equals_a_rebuilt_one(
    writes: list[tuple[PeerName, ServiceRecord | EndpointRecord, bool]],
) -> None:
    facts = FactIndex(Origin(ME, 1))
    incremental = registry_on(facts)
    selection = EndpointSelection(incremental, ME)
    for seq, (peer, record, is_gone) in enumerate(writes, 1):
        if isinstance(record, ServiceRecord):
            key = service_key(record.name)
        else:
            key = endpoint_key(record.service, record.target, record.address, record.port)
        change = gone(key, type(record)) if is_gone else put(key, record)
        facts.absorb(Origin(peer, 1), (Fact(seq, change.key, change.kind, change.body),))
        rebuilt = registry_on(facts)
        assert describe(incremental, LocalFindings()) == describe(rebuilt, LocalFindings())
        for name in NAMES:
            assert selection.of(name, PEERS) == EndpointSelection(rebuilt, ME).of(name, PEERS)


@given(st.lists(st.tuples(st.sampled_from(PEERS), services), max_size=6), st.randoms(use_true_random=False))
def test_winning_service_definition_does_not_depend_on_arrival_order(
    writes: list[tuple[PeerName, ServiceRecord]], entropy: random.Random
) -> None:
    last = {(peer, record.name): record for peer, record in writes}
    descriptions = []
    for _ in range(2):
        facts = FactIndex(Origin(ME, 1))
        registry = registry_on(facts)
        arrivals = list(last.items())
        entropy.shuffle(arrivals)
        for (peer, name), record in arrivals:
            change = put(service_key(name), record)
            facts.absorb(Origin(peer, 1), (Fact(1, change.key, change.kind, change.body),))
        descriptions.append(describe(registry, LocalFindings()))
    assert descriptions[0] == descriptions[1]


@given(st.text(max_size=300), st.integers(0, 70_000))
def test_any_service_target_text_round_trips_or_is_rejected(text: str, port: int) -> None:
    try:
        target = target_of(text, port)
    except ValueError:
        return
    assert target == target_of(str(target)) == Target(target.host, target.port)


def test_endpoint_selection_does_not_leak_memory_for_deleted_services() -> None:
    facts, sizes = FactIndex(Origin(ME, 1)), []
    context = Context(Config(ME, "me"), Store(), facts, random.Random(1), Instant(1_000, 0))
    registry = ServiceRegistry(context)
    selection, local_endpoints = EndpointSelection(registry, ME), LocalEndpoints(context, registry, lambda _holder: "")
    for seq in range(1, 400, 2):
        definition = put(
            service_key(f"s{seq}"), ServiceRecord(f"s{seq}", 1, EXPORT, "tcp", 80, (), ("web:80",), (), "tcp", 0)
        )
        for number, change in ((seq, definition), (seq + 1, gone(definition.key, ServiceRecord))):
            facts.absorb(Origin(PEERS[1], 1), (Fact(number, change.key, change.kind, change.body),))
            compute_listeners(registry, selection, local_endpoints, HostState(ME, True, PEERS, {}, {}, {}))
        sizes.append(held_size(selection))
    assert sizes[-1] < sizes[10] + 100
