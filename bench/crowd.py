"""Generates synthetic data for the web UI benchmark (`bench.page`): a network of 100 hosts and 1,000 containers.

No hosts or containers are started. The data consists of the replicated records (facts) that an agent in such a network
would hold: peers, links, addresses, interfaces and DNS names.
"""

import random
from collections.abc import Iterator

from core.config import Config, SeedMode
from core.facts.causes import reason_of
from core.facts.keys import address_key, attachment_key, decided_key, home_key, link_key, name_key, peer_key
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    HomeRecord,
    LinkRecord,
    NameRecord,
    PeerRecord,
    SeedAccepted,
    ShortIdRecord,
    put,
)
from core.ipam.address_range import universe_of
from core.ipam.ring.ring_membership import ring_id_of
from core.types import Address, PeerName, address_of, address_text
from crdt.fact import Change, Origin
from crdt.store import Store

PEERS, CONTAINERS = 100, 1_000
BORN = 1_795_000_000
"""The incarnation of every host, in seconds since 1970."""
UNIVERSE = "10.32.0.0/12"
KINDS = ("web", "db", "cache", "api", "batch")
TRANSPORTS = ("fastdp", "fastdp", "fastdp", "sleeve", "stream")


class Crowd:
    """The facts of a synthetic network, to which containers can be added."""

    def __init__(self, peers: int = PEERS, containers: int = CONTAINERS, seed: int = 7) -> None:
        """Generate the facts. The same arguments produce the same facts."""
        self._random = random.Random(seed)
        self.names = tuple(PeerName(f"7e:00:00:00:{index >> 8:02x}:{index & 255:02x}") for index in range(peers))
        universe = universe_of(UNIVERSE)
        self.config = Config(
            self.names[0],
            "host0",
            universe=universe,
            seed=SeedMode("seed", self.names),
            datapath=False,
            version="0.1.0",
        )
        self.store = Store()
        self._count = 0
        ring = ring_id_of(universe, self.names)
        links = self._links()
        for index, peer in enumerate(self.names):
            facts = [
                put(peer_key(), PeerRecord(f"host{index}", "0.1.0", 6783, 0)),
                put("id/self", ShortIdRecord(index + 1)),
                put(home_key(), HomeRecord(str(universe), ring)),
                put(decided_key(universe), SeedAccepted(0, self.names[0], self.names)),
            ]
            for (one, two), transport in links.items():
                if index in (one, two):
                    other = two if index == one else one
                    record = LinkRecord(f"192.0.2.{other + 1}:6783", index == one, transport != "", transport)
                    facts.append(put(link_key(self.names[other]), record))
            self.store.write(Origin(peer, BORN), facts)
        for index in range(containers):
            self.attach(index % peers)

    def attach(self, host: int) -> tuple[Origin, list[Change]]:
        """Add a container to a host, and return the origin and the changes that it wrote."""
        number = self._count
        self._count += 1
        peer, name = self.names[host], f"{KINDS[number % len(KINDS)]}{number}"
        address = Address(address_of("10.32.0.1") + (host << 13) + number)
        at_ms = BORN * 1000 + number * 60_000
        mac = f"02:00:00:{number >> 16 & 255:02x}:{number >> 8 & 255:02x}:{number & 255:02x}"
        cidr = f"{address_text(address)}/12"
        facts = [
            put(address_key(name, address), AddressRecord(address, 12, reason_of("attach"), at_ms)),
            put(
                attachment_key(name, "ethwe"),
                AttachmentRecord(mac, (cidr,), f"/run/netns/{name}", True, "attach", at_ms),
            ),
            put(
                name_key(f"{name}.weave.local.", name, address),
                NameRecord(name, f"{name}.weave.local.", address, -1, reason_of("attach"), at_ms),
            ),
        ]
        origin = Origin(peer, BORN)
        self.store.write(origin, facts)
        return origin, facts

    def _links(self) -> dict[tuple[int, int], str]:
        """Link the hosts in a line with chords, about three links per host. Some links have no working transport."""
        count, links = len(self.names), dict(self._line())
        for _ in range(2 * count):
            one, two = sorted(self._random.sample(range(count), 2))
            is_near = self._random.random() < 0.85
            if is_near:
                two = min(count - 1, one + self._random.randint(2, 9))
            if one != two:
                links[one, two] = self._random.choice((*TRANSPORTS, *TRANSPORTS, ""))
        return links

    def _line(self) -> Iterator[tuple[tuple[int, int], str]]:
        for index in range(len(self.names) - 1):
            yield (index, index + 1), self._random.choice(TRANSPORTS)
