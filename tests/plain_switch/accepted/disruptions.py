"""After a move, a restart, a new MAC address or a flush, weavenet may deliver what the twin loses.

Its agents announce addresses again, and its direct paths need neither conntrack nor the bridges' tables. The networks
have then parted, and the story ends.

A disruption never excuses a packet that a policy or subnet isolation forbids. Where those rules may apply, the player
therefore corrects the twin's tables and repeats the step there. If the twin still loses the packet, it is a leak.
"""

from dataclasses import replace

from tests.plain_switch.layout import CONTAINERS, ENDS, FLOATING, MAIN, Port
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    Change,
    Close,
    Connect,
    FlushConntrack,
    Frame,
    MoveAddress,
    Multicast,
    Shutdown,
    Talk,
    Traffic,
    changed_end,
)


def has_outlived_twin(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> bool:
    """Return whether only a disruption can explain that weavenet has delivered more."""
    return may_have_outlived_twin(situation, step, expected, seen) and not _may_be_filtered(situation, step)


def may_have_outlived_twin(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> bool:
    """Return whether weavenet has delivered more after a disruption, which may also be a leak."""
    is_lost = not expected.is_complete or not expected.deliveries
    return is_lost and _has_delivered_more(step, expected, seen) and _is_disrupted(situation, step)


def repetition_of(situation: Situation, step: Traffic) -> Traffic:
    """Return traffic that the rules treat like a step. A connection that has failed is gone, so a new one stands in."""
    if isinstance(step, Talk | Shutdown | Close):
        step = situation.connections[step.connection]
    return replace(step, source_port=Port.SPARE) if isinstance(step, Connect) else step


def has_twin_caught_up(step: Traffic, repeated: Observation, seen: Observation) -> bool:
    """Return whether the twin's repetition of a step has delivered all that weavenet did the first time."""
    if isinstance(step, Talk | Shutdown | Close):
        return repeated.deliveries > 0
    return not _has_delivered_more(step, repeated, seen)


def _has_delivered_more(step: Traffic, expected: Observation, seen: Observation) -> bool:
    # A closed port's refusal also shows that the packet has arrived, and so does the reset that a step has sent.
    arrival = "ECONNRESET" if isinstance(step, Close) and step.is_reset else "ECONNREFUSED"
    has_arrived = any(sighting.what == arrival for sighting in seen.sightings)
    is_twin_waiting = all(sighting.what == "EINPROGRESS" for sighting in expected.sightings)
    return seen.deliveries > expected.deliveries or (has_arrived and is_twin_waiting)


def _may_be_filtered(situation: Situation, step: Traffic) -> bool:
    """Return False if neither a policy nor isolation can apply to a step. A raw frame may have any addresses."""
    if situation.policy is not None or isinstance(step, Frame):
        return True
    return any(MAIN not in ENDS[name].subnets for name in situation.ends_of(step) if name in CONTAINERS)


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
