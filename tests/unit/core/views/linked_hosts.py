"""The facts of hosts with any links between them, for tests of the views of routes."""

import random
from collections.abc import Iterable
from dataclasses import replace

from core.config import Config
from core.facts.index import FactIndex
from core.facts.keys import home_key, link_key, peer_key, underlay_key
from core.facts.types import HomeRecord, LinkRecord, PeerRecord, UnderlayRecord, gone, put
from core.types import PeerName
from core.version import VERSION
from core.views.past_status import Past
from core.views.status import Status
from crdt.fact import Change, Origin
from crdt.store import Store


class LinkedHosts:
    """Hosts are given by nickname. Their peer names ascend in the order of `names`."""

    def __init__(self, names: Iterable[str], links: Iterable[str]) -> None:
        """A link is `ONE TWO`."""
        self.store = Store()
        self.peers = {name: PeerName(f"7e:00:00:00:{at >> 8:02x}:{at & 255:02x}") for at, name in enumerate(names, 1)}
        self.addresses = {name: f"198.18.{at >> 8}.{at & 255}" for at, name in enumerate(self.peers, 1)}
        for name in self.peers:
            self.launch(name)
            self.publish(name, put(home_key(), HomeRecord("", "")))
        for link in links:
            self.link(*link.split())

    def publish(self, name: str, *changes: Change) -> None:
        self.store.write(Origin(self.peers[name], 1), changes)

    def launch(self, name: str, version: str = VERSION, **options: bool) -> None:
        self.publish(name, put(peer_key(), PeerRecord(name, version, 6783, 0, **options)))

    def link(self, one: str, two: str, *, is_punched: bool = False) -> None:
        for end, other in ((one, two), (two, one)):
            record = LinkRecord(f"{self.addresses[other]}:6783", end == one, True, "sleeve", is_punched=is_punched)
            self.publish(end, put(link_key(self.peers[other]), record))

    def drop_link(self, end: str, other: str) -> None:
        """Withdraw one end's report, as when the other end dies."""
        self.publish(end, gone(link_key(self.peers[other]), LinkRecord))

    def put_behind_nat(self, *names: str) -> None:
        """Give hosts a private address, so that the one at which their neighbours see them is a NAT's."""
        for name in names:
            self.publish(name, put(underlay_key(), UnderlayRecord(("192.168.1.5/24",), 1376, 1376)))

    def seen_from(self, name: str) -> tuple[Status, FactIndex]:
        streams = [self.store.delta_for(origin, 0) for origin in self.store.origins()]
        config = replace(Config(self.peers[name], name), has_password=True)
        past = Past(config, streams, 0, random.Random(0))
        return past.describe(), past.context.facts

    def named(self, peers: Iterable[str]) -> list[str]:
        names: dict[str, str] = {peer: name for name, peer in self.peers.items()}
        return [names[peer] for peer in peers]


def star(home_count: int) -> LinkedHosts:
    """Return the server `vps`, and the homes `home1` and so on, each of which is linked only to it."""
    homes = [f"home{number}" for number in range(1, home_count + 1)]
    return LinkedHosts(("vps", *homes), (f"{home} vps" for home in homes))


def large_network(host_count: int) -> LinkedHosts:
    """Return the hosts `h0` and so on, on six random circles, like the graph of a large network."""
    names, rng, links = [f"h{number}" for number in range(host_count)], random.Random(1), []
    for _ in range(6):
        circle = rng.sample(names, host_count)
        links += [f"{one} {two}" for one, two in zip(circle, [*circle[1:], circle[0]], strict=True)]
    return LinkedHosts(names, links)
