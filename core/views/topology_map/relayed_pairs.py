"""Builds the topology map's section `relayed`: the pairs of hosts without a link, their relays, and advice.

An item has the ID that a link between the two hosts would have, and these fields:

| Field | Meaning |
|---|---|
| `one`, `two` | The hosts, ascending |
| `relays` | By sending host: the relays that its traffic passes, in order |
| `findings` | Each has a `message` and `advice` on how to get a direct link |

A snapshot has the pairs only while there are few. Otherwise, the web UI requests `routes_of` the selected host.
"""

from collections.abc import Iterator

from core.facts.index import FactIndex
from core.types import PeerName
from core.views.departed_hosts import without_departed
from core.views.direct_link_advice import DirectLinkAdvice
from core.views.routes import Relays, Routes
from core.views.status import Status
from core.views.topology_map.snapshot import Item, Section, link_id

HOSTS_MAX = 32
"""The limit of reachable hosts whose pairs are in a snapshot. They form 496 pairs."""


def has_all_pairs(routes: Routes) -> bool:
    """Return whether a snapshot lists the relayed pairs."""
    return len(routes.hosts) <= HOSTS_MAX


def relayed_pairs(status: Status, facts: FactIndex, routes: Routes) -> Iterator[tuple[str, Item]]:
    """Yield the items of a snapshot."""
    if not has_all_pairs(routes):
        return
    advice = DirectLinkAdvice(status, facts)
    for pair in routes.relayed_pairs(routes.hosts):
        findings = tuple(finding._asdict() for finding in advice.for_pair(pair.one, pair.two))
        relays: dict[str, Relays] = {pair.one: pair.outward, pair.two: pair.back}
        yield link_id(pair.one, pair.two), {"one": pair.one, "two": pair.two, "relays": relays, "findings": findings}


def routes_of(status: Status, facts: FactIndex, host: PeerName) -> Section:
    """Return the items of one host, without findings; none for a host that is unknown or unreachable.

    They have the routes from that host. Each route to it needs another host's table, so only this host's is included.
    """
    routes = Routes(without_departed(status, facts))
    items: dict[str, Item] = {}
    for other in routes.hosts:
        outward = routes.relays(host, other)
        if not outward:
            continue
        relays: dict[str, Relays] = {host: outward}
        if other == routes.me and (back := routes.relays(other, host)):
            relays[other] = back
        one, two = sorted((host, other))
        items[link_id(one, two)] = {"one": one, "two": two, "relays": relays, "findings": ()}
    return items
