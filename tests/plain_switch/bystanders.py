"""Compares the unicast frames that reach ends outside a story, because no application sees flooding.

A bystander on weavenet may get fewer frames than on the twin, but not more. ARP and neighbour discovery do not count.
"""

import socket
from collections import Counter
from collections.abc import Iterable

from tests.plain_switch import accepted
from tests.plain_switch.layout import BEHIND_ROUTER, HOSTS, PLACES, ROUTER, owner_of
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import MoveGuest
from tests.plain_switch.taps import Capture


def compare(situation: Situation, on_twin: Iterable[Capture], on_weavenet: Iterable[Capture]) -> tuple[str, str] | None:
    """If weavenet has flooded more than the twin, describe what each has."""
    on_twin, on_weavenet = _overheard(situation, on_twin), _overheard(situation, on_weavenet)
    allowed = _count(on_twin)
    counted = _count(capture for capture in on_weavenet if not _is_accepted(situation, capture, allowed))
    excess = counted - allowed
    if not excess or not situation.story.has_bystanders:
        return None
    return _describe(allowed, excess), _describe(counted, excess)


def _overheard(situation: Situation, captures: Iterable[Capture]) -> list[Capture]:
    involved = _involved(situation)
    return [
        capture
        for capture in captures
        if capture.receiver not in involved and not capture.is_to_group and not capture.is_address_resolution
    ]


def _count(captures: Iterable[Capture]) -> Counter[tuple[str, str]]:
    """Count by bystander and rightful receiver. The source differs if one network routes what the other bridges."""
    counts: Counter[tuple[str, str]] = Counter()
    for capture in captures:
        key = capture.receiver, owner_of(capture.destination)
        # The number of TCP segments depends on timing and offloads.
        counts[key] = 1 if capture.protocol == socket.IPPROTO_TCP else counts[key] + 1
    return counts


def _is_accepted(situation: Situation, capture: Capture, on_twin: Iterable[tuple[str, str]]) -> bool:
    sender, receiver = owner_of(capture.source), owner_of(capture.destination)
    others = tuple(bystander for bystander, rightful in on_twin if rightful == receiver)
    return accepted.may_overhear(situation, accepted.Copy(capture.receiver, sender, receiver, others))


def _involved(situation: Situation) -> set[str]:
    """Return the cast, and the hosts and containers through which its traffic may pass."""
    story = situation.story
    places = [*dict(story.places).values(), *(step.place for step in situation.past if isinstance(step, MoveGuest))]
    routers = [ROUTER] if BEHIND_ROUTER in story.cast else []
    return {*story.cast, *HOSTS, *routers, *(PLACES[place].container for place in places)}


def _describe(counts: Counter[tuple[str, str]], keys: Iterable[tuple[str, str]]) -> str:
    return "; ".join(f"{who} overheard {counts[who, receiver]} frames for {receiver}" for who, receiver in keys)
