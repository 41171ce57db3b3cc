"""Computes the traffic rate of each local link from two readings of the datapath's counters.

The datapath counts bytes per remote peer, not per next hop. Outbound traffic is attributed to the next hop towards that
peer, and inbound traffic is assumed to take the same route.
"""

from collections.abc import Mapping

from core.types import PeerName, ShortId
from core.views.topology_map.snapshot import link_id

Traffic = Mapping[ShortId, tuple[int, int]]
"""Bytes sent and received by peer, since the data path was created."""


def rates(
    before: Traffic,
    after: Traffic,
    span_ms: int,
    *,
    me: PeerName,
    numbers: Mapping[PeerName, ShortId],
    hops: Mapping[PeerName, PeerName],
) -> dict[str, tuple[int, int]]:
    """Return outbound and inbound bytes per second by link ID, omitting idle links.

    `hops` maps each destination to its next hop. A reading that is lower than the previous one indicates a counter
    reset.
    """
    if span_ms <= 0:
        return {}
    totals: dict[str, tuple[int, int]] = {}
    for peer, hop in hops.items():
        number = numbers.get(peer)
        if number is None or number not in before or number not in after:
            continue
        (sent, received), (sent_before, received_before) = after[number], before[number]
        out, come = max(0, sent - sent_before), max(0, received - received_before)
        if out or come:
            key = link_id(me, hop)
            total = totals.get(key, (0, 0))
            totals[key] = (total[0] + out, total[1] + come)
    return {key: (out * 1000 // span_ms, come * 1000 // span_ms) for key, (out, come) in totals.items()}
