"""After a disruption, weavenet may deliver what the twin loses."""

from __future__ import annotations

from tests.plain_switch.layout import FLOATING
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Change, Close, FlushConntrack, MoveAddress, Multicast, Traffic, changed_end


def has_outlived_twin(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> bool:
    """After a disruption, weavenet may deliver what the twin loses. The networks have then parted.

    Its agents announce addresses again, and its direct paths need neither conntrack nor the bridges' tables.
    """
    is_lost = not expected.is_complete or not expected.deliveries
    # A closed port's refusal also shows that the packet has arrived, and so does the reset that a step has sent.
    arrival = "ECONNRESET" if isinstance(step, Close) and step.is_reset else "ECONNREFUSED"
    has_arrived = not expected.sightings and any(sighting.what == arrival for sighting in seen.sightings)
    has_more = seen.deliveries > expected.deliveries or has_arrived
    return is_lost and has_more and _is_disrupted(situation, step)


def _is_disrupted(situation: Situation, step: Traffic) -> bool:
    """Return whether an event has concerned the ends of a step. Between other ends, a delivery may be a leak."""
    if isinstance(step, Multicast):
        return False
    if situation.has_happened(FlushConntrack):
        return True
    ends = situation.ends_of(step)
    # A guest's ARP request does not reach its own container, but the announcements after a change complete the entry.
    has_own_guest = any(guest in ends for name in ends for guest in situation.guests_in(name))
    if has_own_guest and situation.has_happened(Change):
        return True
    changed = (FLOATING if isinstance(past, MoveAddress) else changed_end(past) for past in situation.past)
    return any(name in ends for name in changed)
