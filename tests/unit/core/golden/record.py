"""Record the wire format of this release: `python -m tests.unit.core.golden.record > …/golden/wire-VERSION.json`.

Run this once per release, before the version is raised. It simulates some seeds and keeps the first few samples of
every message type and of every kind of fact, both as bytes and decoded. Samples of types added since the last release
go into `wire-unreleased.json`, which the next recording replaces.
"""

import json
import zlib
from collections.abc import Iterator
from dataclasses import fields, is_dataclass, replace
from typing import Any
from unittest import mock

import sim.run
from core.facts.causes import Reason
from core.facts.keys import (
    access_key,
    admission_key,
    container_key,
    data_key,
    endpoint_key,
    enforced_key,
    forgotten_key,
    host_key_key,
    interface_key,
    inventory_key,
    invitation_key,
    joined_key,
    kept_key,
    labels_key,
    last_addresses_key,
    local_container_key,
    migration_key,
    node_key,
    policy_key,
    port_key,
    project_key,
    purged_key,
    refusal_key,
    released_key,
    separation_key,
    service_key,
    subnet_peer_key,
    target_list_key,
    tentative_key,
    turn_key,
    underlay_key,
    workload_key,
)
from core.facts.types import (
    KINDS,
    AccessRecord,
    AdmissionRecord,
    ContainerRecord,
    DataClaimRecord,
    EndpointRecord,
    EnforcedRecord,
    ForgottenRecord,
    HostKeyRecord,
    InterfaceRecord,
    InventoryRecord,
    InvitationRecord,
    JoinedRecord,
    KeptRecord,
    LabelsRecord,
    LastAddresses,
    LocalContainerRecord,
    MigrationRecord,
    NodeRecord,
    PolicyRecord,
    PortRecord,
    ProjectRecord,
    PurgedRecord,
    RefusalRecord,
    ReleasedRecord,
    SeparationRecord,
    ServiceRecord,
    SubnetPeerRecord,
    TargetList,
    TentativeRecord,
    TurnRecord,
    UnderlayRecord,
    WorkloadRecord,
    parse,
    put,
)
from core.protocol.messages import Deltas, EspOffer, EspTaken, Message, NameTaken, NotAdmitted, Renew
from core.protocol.wire import encode
from core.types import PeerName, address_of
from crdt.fact import Fact, Origin
from crdt.store import Store
from sim.generate import draw

SEEDS = [(seed, profile) for profile in ("all", "edge", "services", "takeover") for seed in range(10)]
"""Pairs of a seed and its simulation profile."""
SAMPLES_PER_TYPE = 2
"""The number of samples to keep of each type."""
SIZE_MAX = 8000
"""The maximum size of a sample, in bytes."""
PORT = PortRecord("c0ffee", "web.weave.local.", "_http._tcp", 8080, 1, 2, 30, 1_700_000_000_000)
KEPT = KeptRecord("c0ffee", "txt/web.weave.local./c0ffee", "txt.1", b"\x80", False, 1_700_000_000_000)
POD = WorkloadRecord("default", "web-0", "0c4e", ("app=web",), ("http=8080/tcp",), 1_700_000_000_000)
SETTINGS = InterfaceRecord("pods", ("0.0.0.0/0 10.32.0.1",), 1300, (8_000_000, 64_000, 0, 0))
CLOSED = PolicyRecord(3, '{"kind":"NetworkPolicy"}', "anna", 1_700_000_000_000)
CONTAINER = ContainerRecord(
    name="shop-web-1",
    state="unhealthy",
    holders=("c7",),
    addresses=("10.32.0.7/24",),
    project="shop",
    service="web",
    group="",
    reserved=("web.weave.local.",),
    has_volume=True,
    other_networks=("bridge 172.17.0.2/16",),
    default_route="bridge",
    sharing="shared",
    at_ms=1_700_000_000_000,
)
LABELS = LabelsRecord(("traefik.enable",), ("true",), ("80/tcp",))
LOCAL = LocalContainerRecord("shop-db-1", "shop", "db", ("shop_default",))
UNSTARTED = replace(CONTAINER, state="stopped", exit_code=128, has_crashed=True, start_error="port-in-use")
LOCAL_UNSTARTED = replace(LOCAL, state="stopped", start_error="mount", needs=("mq.weave.local.",), has_own_network=True)
LAST_ADDRESSES = LastAddresses(("a 203.0.113.9:6783",), ("c [2001:db8::9]:6783",))
JOINED = JoinedRecord("shop_default", "10.61.220.16/22", True, "")
MAIL = ServiceRecord("mail", 1, "export", "tcp", 25, ("a",), ("smtp:25",), (), "tcp", 7, keeps_client_address=True)
MAIL_ENDPOINT = EndpointRecord("mail", "smtp:25", address_of("10.32.0.7"), 12, 25, 7, "", ("a 10.32.0.1",), "c0ffee 5")
GAME = ServiceRecord(
    "game", 2, "export", "udp", 27015, (), ("server:27015",), (), "none", 7, "games", ("server:27015 games",)
)
PROJECT = ProjectRecord(
    "0.11.0",
    "host1",
    ("host1=db", "host2"),
    ("db host1", "web host2"),
    ("web",),
    ("db",),
    ("db",),
    ("shop_default",),
    "compose.yaml",
    "1a2b",
    7,
    ("db",),
    ("db",),
)
CLAIM = DataClaimRecord(
    host="host1",
    generation=2,
    revision=3,
    replaces=("db a 1",),
    placed_on=("host1",),
    named=("host1", "host2"),
    has_data=True,
    storage=("/srv/db", "shop_data"),
    used=("/srv/db", "shop_data"),
    inodes=(12, 0),
    missing=("shop_data",),
    lost=("shop_data",),
    incarnation=1,
    at_ms=1_700_000_000_000,
)
RARE = (
    EspOffer(7, 0xC0FFEE),
    EspTaken(7),
    NameTaken("a copy of host b has gone on in its name since 12:00"),
    Renew(),
    NotAdmitted("this host was revoked"),
)
"""Messages that none of the seeds produces."""


def main() -> None:
    """Print the recording as JSON."""
    by_kind: dict[str, list[dict[str, Any]]] = {}

    def keep(message: Message) -> bytes:
        data = encode(message)
        for name in kinds_of(message):
            samples = by_kind.setdefault(name, [])
            if len(samples) < SAMPLES_PER_TYPE and len(data) <= SIZE_MAX:
                samples.append({"bytes": data.hex(), "means": plain(message)})
        return data

    with mock.patch.object(sim.run, "encode", keep):
        for seed, profile in SEEDS:
            sim.run.play(draw(seed, profile), profile=profile)
    store, origin = Store(), Origin("b", 1)
    for change in (
        put(port_key(PORT.container, PORT.name, PORT.service, PORT.port), PORT),
        put(released_key(address_of("10.32.0.1")), ReleasedRecord(address_of("10.32.0.1"), 5)),
        put(
            refusal_key("c0ffee"), RefusalRecord("shop-db-1", "shop", "db", "no-storage", ("/srv",), True, 1, ("2-5",))
        ),
        put(turn_key(address_of("10.32.0.1")), TurnRecord(-1, "att/web/ethwe")),
        put(forgotten_key(PeerName("a")), ForgottenRecord("host1:6783", separates=True, stores_sides=True)),
        put(separation_key(), SeparationRecord(3, ("a b", "c"))),
        put(kept_key(KEPT.key), KEPT),
        put(workload_key("c0ffee"), POD),
        put(interface_key("c0ffee", "eth0"), SETTINGS),
        put(tentative_key(), TentativeRecord("0123456789ab")),
        put(node_key(), NodeRecord("c1f0", "node-1", "0c4f", 1_234)),
        put(policy_key("default", "closed"), CLOSED),
        put(underlay_key(), UnderlayRecord(("192.0.2.7/24",), 1376, 1296)),
        put(subnet_peer_key(PeerName("a")), SubnetPeerRecord("10.0.0.9:6783")),
        put(last_addresses_key(), LAST_ADDRESSES),
        put(target_list_key(0), TargetList(zlib.compress(b"host33\nhost34:6783\n"))),
        put(inventory_key(), InventoryRecord("0.8.0")),
        put(container_key("c7"), CONTAINER),
        put(labels_key("c7"), LABELS),
        put(local_container_key("c8"), LOCAL),
        put(container_key("c9"), UNSTARTED),
        put(local_container_key("ca"), LOCAL_UNSTARTED),
        put(project_key("shop"), PROJECT),
        put(data_key("shop", "db", "b"), CLAIM),
        put(migration_key(), MigrationRecord(("host2", "host3"), 2)),
        put(purged_key(b""), PurgedRecord(bytes.fromhex("789c030000000001"))),
        put(joined_key(JOINED.network), JOINED),
        put(service_key(GAME.name), GAME),
        put(service_key(MAIL.name), MAIL),
        put(endpoint_key(MAIL.name, "smtp:25", address_of("10.32.0.7"), 25), MAIL_ENDPOINT),
        put(enforced_key(), EnforcedRecord("00c0ffee00c0ffee")),
        put(host_key_key(), HostKeyRecord("c7" * 16, "0.8.0", "1d" * 16)),
        put(access_key("revoked", "c7" * 16), AccessRecord()),
        put(
            admission_key("c7" * 16, "1d" * 16),
            AdmissionRecord("c7" * 16, "c", "host3", "1d" * 16, "a0" * 16, "host1", 7),
        ),
        put(invitation_key("1d" * 16), InvitationRecord("1d" * 16, "a0" * 16, True, 1_700_000_000_000)),
    ):
        before = store.seq(origin)
        store.write(origin, [change])
        keep(Deltas((store.delta_for(origin, before),)))
    for message in RARE:
        keep(message)
    print(formatted(dict(sorted(by_kind.items()))))


def formatted(samples: dict[str, list[dict[str, Any]]]) -> str:
    """Return the recording as JSON with one line per sample."""
    kinds = (
        f"{json.dumps(kind)}: [\n" + ",\n".join(map(json.dumps, of_kind)) + "\n]" for kind, of_kind in samples.items()
    )
    return "{\n" + ",\n".join(kinds) + "\n}"


def kinds_of(message: Message) -> Iterator[str]:
    """Yield the message type and the fact types of which a message is a sample."""
    yield type(message).__name__
    if isinstance(message, Deltas):
        for delta in message.deltas:
            for fact in delta.facts:
                if isinstance(fact, Fact) and fact.kind in KINDS:
                    yield f"Deltas with {fact.kind}"
                    if b"network_kind" in (fact.body or b""):
                        yield f"Deltas with {fact.kind} on a named network"
                    if b"keeping_kind" in (fact.body or b"") or b"return_paths" in (fact.body or b""):
                        yield f"Deltas with {fact.kind} that keeps the client's address"
                    if b"start_error" in (fact.body or b""):
                        yield f"Deltas with {fact.kind} after a failed start"


def plain(value: object) -> Any:  # any JSON value
    """Return the content of a message as JSON values, independent of its classes' layout, with fact bodies decoded."""
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, tuple):
        return [plain(item) for item in value]
    if isinstance(value, Reason):
        return value.stored
    if not is_dataclass(value):
        return value
    values = {field.name: plain(getattr(value, field.name)) for field in fields(value)}
    decoded_body = parse(value.kind, value.body) if isinstance(value, Fact) and value.body is not None else None
    return {"": type(value).__name__, **values, **({} if decoded_body is None else {"says": plain(decoded_body)})}


if __name__ == "__main__":
    main()
