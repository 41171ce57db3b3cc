"""Lists the pairs of hosts whose traffic this host relays, for `weave ls` on a terminal."""

from typing import TypedDict

from core.facts.index import FactIndex
from core.views.departed_hosts import without_departed
from core.views.routes import Routes
from core.views.status import Status

ENDS_MAX = 128
"""The limit of hosts whose pairs are examined. They form 8,128 pairs, and the work grows quadratically."""


class CarriedPair(TypedDict):
    """Two hosts, by peer name."""

    From: str
    To: str
    BothWays: bool
    """If not, the traffic from `To` to `From` takes another route."""


class CarriedPairs(TypedDict):
    """The response of `/carried-pairs`."""

    Pairs: list[CarriedPair]
    Complete: bool
    """If not, the network is so large that only pairs of this host's neighbours were examined."""


def carried_pairs(status: Status, facts: FactIndex) -> CarriedPairs:
    """Return the pairs whose routes pass this host. O(links), and O(hosts) for each host that is examined."""
    routes = Routes(without_departed(status, facts))
    is_complete = len(routes.hosts) <= ENDS_MAX
    ends = routes.hosts if is_complete else routes.neighbours[:ENDS_MAX]
    pairs = []
    for pair in routes.relayed_pairs(ends):
        carries_outward, carries_back = routes.me in pair.outward, routes.me in pair.back
        if carries_outward:
            pairs.append(CarriedPair(From=pair.one, To=pair.two, BothWays=carries_back))
        elif carries_back:
            pairs.append(CarriedPair(From=pair.two, To=pair.one, BothWays=False))
    return CarriedPairs(Pairs=pairs, Complete=is_complete)
