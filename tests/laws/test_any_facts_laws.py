"""Property tests: no replicated record (fact) from a peer can crash a host or break its status reports.

Any peer that can connect can write any fact: about itself, about other hosts, or about earlier incarnations of the
receiver. Facts are replicated and persisted, so one that crashed an agent would crash all agents, at every start.
"""

import zlib
from collections.abc import Iterator
from dataclasses import fields

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from core.facts import keys
from core.facts.causes import Reason, reason_of
from core.facts.fields import Cidrs
from core.facts.types import (
    KINDS,
    NAMES,
    AccessRecord,
    AddressRecord,
    AdmissionRecord,
    AttachmentRecord,
    Body,
    ClosedRecord,
    EndpointRecord,
    EnforcedRecord,
    EphemeralRecord,
    FenceRecord,
    ForgottenRecord,
    FounderRecord,
    HomeRecord,
    HostKeyRecord,
    InterfaceRecord,
    InventoryRecord,
    InvitationRecord,
    JoinedRecord,
    KeptRecord,
    LastAddresses,
    LinkRecord,
    MigrationRecord,
    NameRecord,
    NodeRecord,
    PeerRecord,
    PolicyRecord,
    PortRecord,
    PurgedRecord,
    RefusalRecord,
    ReleasedRecord,
    RetiredRecord,
    RingClaim,
    SeedAccepted,
    SeedPromise,
    SeedProposal,
    SeparationRecord,
    ServiceRecord,
    ShortIdRecord,
    SubnetPeerRecord,
    TakeoverRecord,
    TargetList,
    TargetRecord,
    TentativeRecord,
    TextRecord,
    TurnRecord,
    UnderlayRecord,
    UnmaskedRecord,
    WorkloadRecord,
    put,
)
from core.types import address_of
from crdt.fact import Change, Origin
from tests.unit.core.busy_host import DOMAIN, BusyHost
from tests.unit.core.golden.record import CLAIM, CONTAINER, LABELS, LOCAL, PROJECT
from tests.unit.core.playbook import HIGH, LOW, ME

pytestmark = pytest.mark.system
RANGE = "10.32.0.0/24"
BASE = address_of("10.32.0.0")
WEB = address_of("10.32.0.200")
KEPT = put("x", AttachmentRecord("", ("10.32.0.200/24",), "", True, "attach", 1)).body or b""
"""The encoded body of an attachment fact."""
POLICY = (
    '{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "db"}, "spec": '
    '{"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}], '
    '"ports": [{"port": 80}]}]}}'
)
PURGED = zlib.compress(b"1 9 02:00:00:00:00:63\n")
SOUND: dict[type[Body], tuple[str, Body]] = {
    type(body): (key, body)
    for key, body in (
        (keys.peer_key(), PeerRecord("n", "1", 6783, 0)),
        (keys.link_key(ME), LinkRecord("10.0.0.5:6783", True, True, "fastdp")),
        ("id/self", ShortIdRecord(77)),
        ("ring/{ring}/ffff0a200080", RingClaim(BASE + 128, BASE + 256, 0, 1, LOW, 3, "seed", 1)),
        (keys.home_key(), HomeRecord(RANGE, "{ring}")),
        (f"seed/promise/{RANGE}", SeedPromise(1, LOW)),
        (f"seed/decided/{RANGE}", SeedAccepted(1, LOW, (LOW,))),
        (f"seed/proposal/{RANGE}", SeedProposal(1, (LOW,))),
        (keys.address_key("c7", WEB), AddressRecord(WEB, 24, reason_of("attach"), 1)),
        (
            keys.attachment_key("c7", "ethwe"),
            AttachmentRecord("02:00:00:00:00:33", ("10.32.0.200/24",), "/run/netns/c7", True, "attach", 1),
        ),
        (keys.turn_key(WEB), TurnRecord(1, "att/c7/ethwe")),
        (keys.released_key(WEB), ReleasedRecord(WEB, 1)),
        (keys.refusal_key("c7"), RefusalRecord("web", "shop", "web", "no-storage", ("/srv",), True, 1, ("2-5",))),
        (keys.unmasked_key(RANGE), UnmaskedRecord(RANGE, 1)),
        (keys.closed_key(RANGE), ClosedRecord(RANGE, 1)),
        (keys.joined_key("shop_default"), JoinedRecord("shop_default", "10.61.220.16/22", True, "")),
        (
            keys.service_key("game"),
            ServiceRecord(
                "game", 1, "export", "udp", 82, (), ("web:80",), (), "none", 1, "shop_default", ("web:80 shop",)
            ),
        ),
        ("target/10.0.0.9", TargetRecord("10.0.0.9")),
        (keys.target_list_key(0), TargetList(zlib.compress(b"10.0.0.10\n"))),
        (keys.forgotten_key(HIGH), ForgottenRecord("10.0.0.9")),
        (keys.separation_key(), SeparationRecord(1, (HIGH, f"{LOW} {ME}"))),
        ("retired/02:00:00:00:00:0f", RetiredRecord(1, 5, 1, ())),
        (keys.takeover_key(), TakeoverRecord(("02:00:00:00:00:0f",), 1, "b", False, 1)),
        (keys.fence_key("02:00:00:00:00:0f"), FenceRecord(LOW, 1, "b", (1,), (3,))),
        (
            keys.name_key("c7", f"web.{DOMAIN}", WEB),
            NameRecord("c7", f"web.{DOMAIN}", WEB, -1, reason_of("attach"), 1),
        ),
        (
            keys.port_key("c7", f"web.{DOMAIN}", "_http._tcp", 80),
            PortRecord("c7", f"web.{DOMAIN}", "_http._tcp", 80, 0, 0, -1, 1),
        ),
        (keys.text_key("c7", f"web.{DOMAIN}"), TextRecord("c7", f"web.{DOMAIN}", ("a",), -1, 1)),
        (
            keys.service_key("api"),
            ServiceRecord("api", 1 << 40, "export", "tcp", 81, (), ("api:80",), (), "tcp", 1),
        ),
        (
            keys.kept_key(keys.attachment_key("c7" * 32, "ethwe")),
            KeptRecord("c7" * 32, keys.attachment_key("c7" * 32, "ethwe"), "att.2", KEPT, False, 0),
        ),
        (keys.endpoint_key("api", "api:80", WEB, 80), EndpointRecord("api", "api:80", WEB, 24, 80, 1)),
        (keys.node_key(), NodeRecord("cluster", "node-1", "u1", 7)),
        (keys.workload_key("c7"), WorkloadRecord("default", "web-0", "u1", ("app=web",), ("http=80/tcp",), 1)),
        (keys.inventory_key(), InventoryRecord("1")),
        (keys.container_key("c7"), CONTAINER),
        (keys.labels_key("c7"), LABELS),
        (keys.local_container_key("c8"), LOCAL),
        (keys.project_key("shop"), PROJECT),
        (keys.data_key("shop", "db", ME), CLAIM),
        (keys.policy_key("default", "db"), PolicyRecord(1 << 40, POLICY, "anna", 1)),
        (keys.subnet_peer_key(LOW), SubnetPeerRecord("10.0.0.9:6783")),
        (keys.last_addresses_key(), LastAddresses((f"{LOW} 10.0.0.9:6783",), (f"{HIGH} [fd00::9]:6783",))),
        (keys.underlay_key(), UnderlayRecord(("192.0.2.7/24",), 1376, 1296)),
        (keys.ephemeral_key(), EphemeralRecord(600_000, "1")),
        (keys.founder_key(), FounderRecord("{ring}", 1, False)),
        (keys.tentative_key(), TentativeRecord("{ring}")),
        (keys.purged_key(PURGED), PurgedRecord(PURGED)),
        (keys.migration_key(), MigrationRecord(("host2",), 1)),
        (keys.host_key_key(), HostKeyRecord("c7" * 16, "1", "1d" * 16)),
        (keys.access_key("revoked", "c7" * 16), AccessRecord()),
        (keys.admission_key("c7" * 16, "1d" * 16), AdmissionRecord("c7" * 16, LOW, "n", "1d" * 16, "a0" * 16, "m", 1)),
        (keys.invitation_key("1d" * 16), InvitationRecord("1d" * 16, "a0" * 16, True, 1)),
        (keys.enforced_key(), EnforcedRecord("c7" * 16)),
        (keys.interface_key("c7", "ethwe"), InterfaceRecord("pods", ("0.0.0.0/0 10.32.0.1",), 1300, ())),
    )
}
"""A valid key and body for each fact type."""
TEXTS = (
    "",
    "x",
    "a/b/c",
    "import",
    "10.32.0.5",
    "10.32.0.5/33",
    "0.0.0.0/0",
    "fe80::1%eth0/64",
    "::1/-1",
    "[::1]:99999",
    "A" * 300,
    "[" * 5_000,
    "null",
    '{"kind": "NetworkPolicy", "metadata": 7}',
    POLICY.replace("80", "1e999"),
    POLICY.replace('{"app": "web"}', '"web"'),
    POLICY.replace("networking.k8s.io/v1", "policy.networking.k8s.io/v1alpha2").replace('"N', '"ClusterN'),
)
EDGE_VALUES: dict[object, tuple[object, ...]] = {
    int: (-(1 << 63), -1, 0, 33, 129, 65_536, 1 << 62, 1 << 63, (1 << 128) - 1, 1 << 128, (1 << 136) - 1),
    str: TEXTS,
    bool: (True, False),
    bytes: (b"", b"\xc1", KEPT),
    tuple[str, ...]: ((), *((text,) for text in TEXTS), TEXTS),
    tuple[int, ...]: ((), (-1,), (1 << 63, 1, 1)),
}
TYPE_ALIASES = {Cidrs: tuple[str, ...], Reason: str}
"""For each other field type, the entry of `EDGE_VALUES` that supplies its values."""
UNEXPECTED_KEYS = ("x", "att/", "att/x", "ring/", "link/", "dns/", "ip/", "svc/", "peer/self", "id/self", "a/b/c/d/e")


def variants(kind: type[Body]) -> Iterator[Change]:
    """Yield the valid fact, then variants with an unexpected key or one invalid field."""
    key, valid_body = SOUND[kind]
    values = {field.name: getattr(valid_body, field.name) for field in fields(kind)}
    yield change_of(key, kind, values)
    for unexpected_key in UNEXPECTED_KEYS:
        yield change_of(unexpected_key, kind, values)
    for field in fields(kind):
        for value in EDGE_VALUES[TYPE_ALIASES.get(field.type, field.type)]:
            yield change_of(key, kind, {**values, field.name: value})


def change_of(key: str, kind: type[Body], values: dict[str, object]) -> Change:
    # Integers that are too wide for MessagePack are encoded as bytes.
    wide = {name: v.to_bytes(17, "big") for name, v in values.items() if isinstance(v, int) and v >= 1 << 63}
    texts = {name: value.stored for name, value in values.items() if isinstance(value, Reason)}
    return Change(key, NAMES[kind], msgpack.packb({**values, **wide, **texts}))


KINDS_OF_FACTS = pytest.mark.parametrize("kind", KINDS.values(), ids=NAMES.get)
ANY_FACT = st.sampled_from([change for kind in KINDS.values() for change in variants(kind)])


@pytest.mark.nightly("thousands of cases; run them after a change to core/facts")
@KINDS_OF_FACTS
def test_malformed_fact_from_a_peer_does_not_crash_the_agent(kind: type[Body]) -> None:
    host = BusyHost()
    for change in variants(kind):
        host.hears(Origin(LOW, 1), [change])
        host.render_reports()
        host.send_typical_requests()


@pytest.mark.nightly("thousands of cases; run them after a change to core/facts")
@KINDS_OF_FACTS
def test_malformed_fact_of_an_own_previous_incarnation_does_not_crash_the_agent(kind: type[Body]) -> None:
    host = BusyHost()
    for incarnation, change in enumerate(variants(kind), 1):
        host.hears(Origin(ME, incarnation), [change])
    host.render_reports()
    host.send_typical_requests()


@settings(max_examples=40)
@given(st.lists(st.tuples(st.sampled_from((Origin(LOW, 1), Origin(HIGH, 1), Origin(ME, 1))), ANY_FACT), max_size=8))
def test_combinations_of_malformed_facts_do_not_crash_the_agent(facts: list[tuple[Origin, Change]]) -> None:
    host = BusyHost()
    for origin, change in facts:
        host.hears(origin, [change])
    host.render_reports()
    host.send_typical_requests()
