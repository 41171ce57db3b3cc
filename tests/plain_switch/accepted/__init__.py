"""Every accepted difference between weavenet and a plain switch, as one named rule with its reason.

    artefacts, adjustments                                  shortcomings of the twin, and of the test's setup
    limits, policy_limits, flooding_limits, disruptions     the documented limits of weavenet
    faults                                                  its known faults

A rule either keeps a step out of stories (`AVOIDED`), corrects what the twin saw (`CORRECTIONS`), ends a story whose
networks have parted (`has_outlived_twin`), or lets a bystander overhear a frame (`OVERHEARD`). Keep each as narrow as
possible. `docs/reference/limits.md` lists the faults and the main limits, and refers to these rules for the others.

`observation.Sighting` has no source port, because NAT may choose any.
"""

from tests.plain_switch.accepted import artefacts, faults, limits, policy_limits
from tests.plain_switch.accepted.disruptions import has_outlived_twin
from tests.plain_switch.accepted.flooding_limits import OVERHEARD, Copy
from tests.plain_switch.layout import ENDS
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Step, Traffic

__all__ = ["Copy", "corrected", "has_outlived_twin", "is_playable", "may_overhear"]

AVOIDED = (*artefacts.AVOIDED, *limits.AVOIDED, *policy_limits.AVOIDED, *faults.AVOIDED)
CORRECTIONS = (*limits.CORRECTIONS, *faults.CORRECTIONS)


def is_playable(situation: Situation, step: Step) -> bool:
    return situation.is_possible(step) and not any(rule(situation, step) for rule in AVOIDED)


def corrected(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> Observation:
    """Return what weavenet's applications must see, given what the twin's did."""
    for rule in CORRECTIONS:
        expected = rule(situation, step, expected, seen)
    return expected


def may_overhear(situation: Situation, copy: Copy) -> bool:
    return copy.sender in ENDS and any(rule(situation, copy) for rule in OVERHEARD)
