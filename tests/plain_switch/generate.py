"""Turns a seed into a story. It does no I/O.

Faults hide in combinations, so collisions must be common: a story has two to four ends, few ports, and only some kinds
of step and service (swarm testing). Other faults need one rare pair of ends under one setting. Traffic costs far less
than a setting does, so some stories have extra ends, and close with a survey: one request for each pair of ends.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import permutations

from tests.plain_switch import accepted, eras, steps
from tests.plain_switch.accepted import limits
from tests.plain_switch.dice import Dice, dimension_of
from tests.plain_switch.layout import BEHIND_ROUTER, ENDS, FOUNDERS, GUESTS, JOINER, MAIN, PLACES, Link, Via
from tests.plain_switch.makers import MAKERS, Draft, NoSuchEnd, choose_policy, possible_places
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Change, Step, Story

STEPS_PER_STORY, ATTEMPTS_PER_STORY = 50, 1000
SWARM_FACTORS = (0, 1, 1, 3)
"""A story multiplies the weight of each kind of step by one of these."""
THEMES = (steps.MoveGuest, steps.MoveGuest, steps.ChangeMac, steps.MoveAddress, steps.Connect, steps.Datagram)
THEME_WEIGHT = 20
"""One kind of step gets this weight in each story, because some faults need it several times in a row."""
POLICY_SHARE = 0.35
SURVEY_SHARE, SURVEY_SHARE_WITH_POLICY, SURVEY_ENDS = 0.25, 0.75, 8
"""Extra ends are no bystanders, so the other stories have none."""
SURVEY_KINDS = (steps.Datagram, steps.Datagram, steps.Connect, steps.Ping)
SERVICES = tuple(via for via in Via if via != Via.DIRECT)
SETUP_DIMENSIONS = {
    "tiny-maps": {"has_tiny_maps": False},
    "encryption": {"is_encrypted": False},
    "second-addresses": {"has_second_addresses": False},
    "ipv6-underlay": {"underlay_version": 4},
}
DIMENSIONS = (
    *(dimension_of(kind) for kind in MAKERS if kind is not steps.Datagram),
    *dict.fromkeys(dimension_of(type(change)) for era in eras.ERAS for change in era.changes),
    *ENDS,
    *Link,
    *SERVICES,
    *SETUP_DIMENSIONS,
    *("policy", "ipv6", "drops-invalid", "no-bridge-netfilter", "congestion"),
    *("silent-moves", "shared-ports", "bystanders", "survey"),
)
"""What can be muted, so that one open fault does not end every run."""


def generate(seed: int, muted: Collection[str] = ()) -> Story:
    dice = Dice(seed, muted)
    earlier, own = ([c for c in changes if dimension_of(type(c)) not in muted] for changes in eras.changes_of(seed))
    has_policy = dice.has("policy", POLICY_SHARE)
    has_joiner = any(isinstance(change, steps.Join) for change in (*earlier, *own))
    ends = _rank_ends(dice, has_policy=has_policy, has_joiner=has_joiner)
    leads = ends[: dice.choice((2, 3, 3, 4))]
    has_survey = dice.has("survey", SURVEY_SHARE_WITH_POLICY if has_policy else SURVEY_SHARE)
    cast = (*leads, *dice.sample(ends[len(leads) :], len(ends) - len(leads)))[:SURVEY_ENDS] if has_survey else leads
    places = _choose_places(dice, leads, has_policy=has_policy)
    has_bridge_netfilter = not dice.has("no-bridge-netfilter", 0.25)
    opening = Story(
        cast=cast,
        steps=(),
        places=tuple((guest, dice.choice(places)) for guest in cast if guest in GUESTS),
        policy=choose_policy(dice, cast) if has_policy and dice.chance(0.8) else None,
        # The twin would drop bridged packets in any case.
        drops_invalid=dice.has("drops-invalid", 0.4) and has_bridge_netfilter,
        has_bridge_netfilter=has_bridge_netfilter,
        is_congested=dice.has("congestion", 0.15) and not limits.sleeve_ignores_congestion(eras.era_of(seed)),
        has_bystanders="bystanders" not in muted,
        setup=_setup(seed, muted),
    )
    ipv6_share = 0 if "ipv6" in muted else dice.choice((0, 0, 0.5, 1))
    silent_share = dice.choice((0, 0.3, 0.8))
    draft = Draft(dice, Situation(opening), leads, places, _choose_vias(dice), ipv6_share, silent_share, has_policy)
    weights = _choose_weights(draft)
    _write(draft, earlier, weights, STEPS_PER_STORY // 2)
    _write(draft, own, weights, STEPS_PER_STORY)
    _end(draft, has_churn=opening.setup.has_tiny_maps and dimension_of(steps.Churn) not in muted)
    if has_survey:
        _survey(draft)
    return replace(opening, steps=tuple(draft.situation.past))


def _write(draft: Draft, changes: Sequence[Change], weights: dict[type[Step], float], length: int) -> None:
    """Add the changes, and then random steps until the story has this length."""
    situation = draft.situation
    for change in changes:
        situation.advance(change)
    for kind in draft.dice.choices(list(weights), list(weights.values()), k=ATTEMPTS_PER_STORY):
        if len(situation.past) >= length:
            return
        _, make = MAKERS[kind]
        with suppress(NoSuchEnd):
            _add_first_playable(situation, [make(draft)])


def _end(draft: Draft, *, has_churn: bool) -> None:
    """Check that the kept connections still work, also after one of their clients has overflowed the maps."""
    situation, connects = draft.situation, list(draft.situation.connections.values())
    if has_churn:
        translated_first = sorted(connects, key=lambda connect: connect.via == Via.DIRECT)
        _add_first_playable(situation, [steps.Churn(connect.source, connect.target) for connect in translated_first])
    for connect in connects:
        sides = (True, False) if draft.dice.chance(0.7) else (False, True)
        _add_first_playable(situation, [steps.Talk(connect.connection, is_from_server) for is_from_server in sides])


def _survey(draft: Draft) -> None:
    """Add a request from each end to each other one, in a random order."""
    dice, situation = draft.dice, draft.situation
    for guest in list(situation.silent_moves):
        situation.advance(steps.Announce(guest))
    kinds = [kind for kind in SURVEY_KINDS if kind is steps.Datagram or dimension_of(kind) not in dice.muted]
    pairs = list(permutations(situation.story.cast, 2))
    for pair in dice.sample(pairs, len(pairs)):
        between = replace(draft, only_pair=pair)
        _add_first_playable(situation, (MAKERS[kind][1](between) for kind in dice.sample(kinds, len(kinds))))


def _add_first_playable(situation: Situation, candidates: Iterable[Step]) -> None:
    if step := next((step for step in candidates if accepted.is_playable(situation, step)), None):
        situation.advance(step)


def _setup(seed: int, muted: Collection[str]) -> steps.Setup:
    setup = eras.era_of(seed).setup
    for dimension, fields in SETUP_DIMENSIONS.items():
        if dimension in muted:
            setup = replace(setup, **fields)
    return setup


def _rank_ends(dice: Dice, *, has_policy: bool, has_joiner: bool) -> tuple[str, ...]:
    """Order the ends at random, preferring one host and the main subnet. Under a policy, no container may route."""
    near, weights = dice.choice(FOUNDERS), {}
    for name in dice.unmuted(ENDS):
        end = ENDS[name]
        if (end.host == JOINER and not has_joiner) or (name == BEHIND_ROUTER and has_policy):
            continue
        is_favoured = near in (name, end.host) or name in GUESTS or end.host == JOINER
        weights[name] = (2.5 if is_favoured else 1) * (1 if MAIN in end.subnets else 0.7)
    return tuple(sorted(weights, key=lambda name: dice.expovariate(weights[name])))


def _choose_places(dice: Dice, cast: Sequence[str], *, has_policy: bool) -> list[str]:
    """Choose a few places for guests, two of them on one host."""
    names = possible_places(dice, has_policy=has_policy)
    first = dice.choice(names)
    nearby = [name for name in names if PLACES[name].host == PLACES[first].host]
    return [first, dice.choice(nearby), dice.choice(names), *(name for name in names if name in cast)]


def _choose_vias(dice: Dice) -> list[Via]:
    services = dice.unmuted(SERVICES)
    return [Via.DIRECT, *dice.sample(services, min(len(services), dice.choice((0, 1, 1, 2, 2))))]


def _choose_weights(draft: Draft) -> dict[type[Step], float]:
    dice = draft.dice
    weights = {kind: weight * dice.choice(SWARM_FACTORS) for kind, (weight, _) in MAKERS.items()}
    theme = dice.choice(THEMES)
    weights[theme] = max(weights[theme], THEME_WEIGHT)
    if draft.silent_share > 0.5:
        # The first of these would rule out silent moves; see `limits.macs_do_not_age`.
        weights |= dict.fromkeys((steps.AgeBridges, steps.Flap, steps.Reattach), 0)
    weights[steps.Datagram] = weights[steps.Datagram] or weights[steps.Connect] or 10
    # Under a policy, a container may not send from the floating address.
    weights[steps.MoveAddress if draft.has_policy else steps.SetPolicy] = 0
    if not draft.situation.story.setup.has_tiny_maps:
        weights[steps.Churn] = 0
    return {kind: weight for kind, weight in weights.items() if dimension_of(kind) not in dice.muted}
