"""Sample replicated state for topology map tests: the local host ann, its neighbour bob, and cat behind bob."""

import random

from core.config import Config, SeedMode
from core.facts.causes import reason_of
from core.facts.keys import (
    attachment_key,
    container_key,
    decided_key,
    endpoint_key,
    home_key,
    inventory_key,
    link_key,
    name_key,
    peer_key,
    service_key,
)
from core.facts.types import (
    AttachmentRecord,
    ContainerRecord,
    EndpointRecord,
    HomeRecord,
    InventoryRecord,
    LinkRecord,
    NameRecord,
    PeerRecord,
    SeedAccepted,
    ServiceRecord,
    gone,
    put,
)
from core.ipam.address_range import universe_of
from core.ipam.ring.ring_membership import ring_id_of
from core.kernel.plan import EXPOSED
from core.types import PeerName, address_of
from core.views.past_status import Past
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.snapshot import Section
from crdt.fact import Change, Origin
from crdt.store import Store

ANN, BOB, CAT = (PeerName(f"7e:00:00:00:00:0{index}") for index in (1, 2, 3))
UNIVERSE = universe_of("10.32.0.0/24")
CONFIG = Config(ANN, "ann", universe=UNIVERSE, seed=SeedMode("seed", (ANN, BOB)))
INCARNATION = 1_700_000_000


class Hosts:
    """The facts of all three hosts; `publish` adds more."""

    def __init__(self) -> None:
        self.store = Store()
        ring = ring_id_of(UNIVERSE, (ANN, BOB))
        for peer, nickname in ((ANN, "ann"), (BOB, "bob"), (CAT, "cat")):
            self.publish(
                peer,
                put(peer_key(), PeerRecord(nickname, "0.1.0", 6783, 0)),
                put(home_key(), HomeRecord(str(UNIVERSE), ring)),
                put(decided_key(UNIVERSE), SeedAccepted(0, ANN, (ANN, BOB))),
            )
        self.link(ANN, BOB, "fastdp")
        self.link(BOB, CAT, "sleeve")

    def publish(self, peer: PeerName, *changes: Change) -> None:
        self.store.write(Origin(peer, INCARNATION), changes)

    def link(self, dialler: PeerName, acceptor: PeerName, transport: str) -> None:
        for end, remote in ((dialler, acceptor), (acceptor, dialler)):
            record = LinkRecord(f"192.0.2.{remote[-1]}:6783", end == dialler, transport != "", transport)
            self.publish(end, put(link_key(remote), record))

    def unlink(self, one: PeerName, other: PeerName) -> None:
        for end, remote in ((one, other), (other, one)):
            self.publish(end, gone(link_key(remote), LinkRecord))

    def attach(self, peer: PeerName, container: str, address: str) -> None:
        record = AttachmentRecord("02:00:00:00:00:07", (f"{address}/24",), f"/run/netns/{container}", True, "attach", 7)
        name = f"{container}.weave.local."
        key = name_key(name, container, address_of(address))
        self.publish(peer, put(attachment_key(container, "ethwe"), record))
        self.publish(peer, put(key, NameRecord(container, name, address_of(address), -1, reason_of("attach"), 8)))

    def expose(self, peer: PeerName, cidr: str) -> None:
        self.publish(peer, put(attachment_key(*EXPOSED), AttachmentRecord("", (cidr,), "", True, "expose", 7)))

    def run(self, peer: PeerName, name: str, *interfaces: str, state: str = "ready", has_volume: bool = False) -> None:
        """Publish a container `PROJECT-SERVICE-N`. An interface is `ADDRESS`, or `ADDRESS NETWORK`."""
        holders, cidrs = [], []
        for address, _, network in (text.partition(" ") for text in interfaces):
            holders.append(f"endpoint-{address_of(address):064x}")
            cidrs.append(f"{address}/24")
            attachment = AttachmentRecord("02:00:00:00:00:07", (cidrs[-1],), "/n", True, "attach", 7, network=network)
            self.publish(peer, put(attachment_key(holders[-1], "ethwe"), attachment))
        project, service, _ = name.split("-")
        record = ContainerRecord(
            name, state, tuple(holders), tuple(cidrs), project, service, "", (), has_volume, (), "", "", 7
        )
        self.publish(peer, put(inventory_key(), InventoryRecord("0.1.0")), put(container_key(f"id-{name}"), record))

    def serve(self, revision: int, *targets: str) -> None:
        """Write a service as bob, and an endpoint for the target `db:80` as cat."""
        service = ServiceRecord("web", revision, "export", "tcp", 80, (BOB,), targets, (), "tcp", 7)
        address = address_of("10.32.0.200")
        endpoint = EndpointRecord("web", "db:80", address, 24, 80, 8)
        self.publish(BOB, put(service_key("web"), service))
        self.publish(CAT, put(endpoint_key("web", "db:80", address, 80), endpoint))

    def past(self) -> Past:
        streams = [self.store.delta_for(origin, 0) for origin in self.store.origins()]
        return Past(CONFIG, streams, 0, random.Random(0))

    def snapshot(self) -> dict[str, Section]:
        past = self.past()
        return draw(past.describe(), past.context.facts)
