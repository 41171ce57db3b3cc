"""Turns a seed into a story. It does no I/O.

Faults hide in combinations, so collisions must be common: a story has two to four ends, few ports, and only some kinds
of step and service (swarm testing). Other faults need one rare pair of ends under one setting. Traffic costs far less
than a setting does, so some stories have extra ends, and close with a survey: one request for each pair of ends.
A story about an export begins with requests from the outside. A story with policies ends with one that denies what is
open.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import permutations

from tests.plain_switch import accepted, eras, steps
from tests.plain_switch.accepted import limits
from tests.plain_switch.dice import Dice, dimension_of
from tests.plain_switch.layout import (
    BEHIND_ROUTER,
    ENDS,
    EXPORTS,
    FOUNDERS,
    GUESTS,
    JOINER,
    MAIN,
    OUTSIDE,
    PLACES,
    RENUMBERED,
    Link,
    Port,
    Via,
)
from tests.plain_switch.makers import MAKERS, Draft, NoSuchEnd, choose_policy, possible_places
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import MarkRules, Policy, Step, Story

STEPS_PER_STORY, ATTEMPTS_PER_STORY = 50, 1000
SWARM_FACTORS = (0, 1, 1, 3)
"""A story multiplies the weight of each kind of step by one of these."""
THEMES = (steps.MoveGuest, steps.MoveGuest, steps.ChangeMac, steps.MoveAddress, steps.Connect, steps.Datagram)
THEME_WEIGHT = 20
"""One kind of step gets this weight in each story, because some faults need it several times in a row."""
POLICY_SHARE, FORWARDERS_SHARE, MARK_RULES_SHARE = 0.35, 0.35, 0.7
EXPORT_STORY_INTERVAL = 6
"""In one of this many stories, the outside uses an export. They take turns, because chance would leave some out."""
DENIALS = (Policy(ingress=()), Policy(egress=()), Policy(ingress=(), egress=()))
SURVEY_SHARE, SURVEY_SHARE_WITH_POLICY, SURVEY_ENDS = 0.25, 0.75, 8
"""Extra ends are no bystanders, so the other stories have none."""
SURVEY_KINDS = (steps.Datagram, steps.Datagram, steps.Connect, steps.Ping)
SERVICES = tuple(via for via in Via if via != Via.DIRECT)
SETUP_DIMENSIONS = {
    "tiny-maps": {"has_tiny_maps": False},
    "encryption": {"is_encrypted": False},
    "second-addresses": {"has_second_addresses": False},
    "inner-subnet": {"serves_inner_subnet": False, "closes_inner_subnet": False},
    "ipv6-underlay": {"underlay_version": 4},
}
DIMENSIONS = (
    *(dimension_of(kind) for kind in MAKERS if kind is not steps.Datagram),
    *dict.fromkeys(dimension_of(type(change)) for era in eras.ERAS for change in era.changes),
    *ENDS,
    *Link,
    *SERVICES,
    *MarkRules,
    *SETUP_DIMENSIONS,
    *("policy", "forwarders", "ipv6", "drops-invalid", "no-bridge-netfilter", "congestion"),
    *("silent-moves", "shared-ports", "bystanders", "survey"),
)
"""What can be muted, so that one open fault does not end every run."""


def generate(seed: int, muted: Collection[str] = ()) -> Story:
    dice = Dice(seed, muted)
    earlier, own = ([c for c in changes if dimension_of(type(c)) not in muted] for changes in eras.changes_of(seed))
    has_joiner = any(isinstance(change, steps.Join) for change in (*earlier, *own))
    exported = _export_of(seed, muted)
    draft = _begin(dice, eras.era_of(seed), exported, has_joiner=has_joiner)
    opening, weights = draft.situation.story, _choose_weights(draft)
    for change in earlier:
        draft.situation.advance(change)
    if exported:
        _use_export(draft, exported)
    _write(draft, weights, STEPS_PER_STORY // 2)
    for change in own:
        draft.situation.advance(change)
    _write(draft, weights, STEPS_PER_STORY)
    _end(draft, has_churn=opening.setup.has_tiny_maps and dimension_of(steps.Churn) not in muted)
    if opening.cast != draft.cast:
        _survey(draft)
    if draft.has_policy and dimension_of(steps.SetPolicy) not in muted:
        _deny_open_connections(draft)
    return replace(opening, steps=tuple(draft.situation.past))


def _export_of(seed: int, muted: Collection[str]) -> str:
    """Return the target of the export that a seed's story is about; empty if it is about none."""
    setup = _setup(eras.era_of(seed), muted)
    targets = [name for name in EXPORTS if name != OUTSIDE and name not in muted and setup.has_end(name)]
    turn, position = divmod(seed, EXPORT_STORY_INTERVAL)
    if position != 0 or not targets or Via.EXPORT in muted or OUTSIDE in muted:
        return ""
    return targets[turn % len(targets)]


def _begin(dice: Dice, era: eras.Era, exported: str, *, has_joiner: bool) -> Draft:
    """Choose a story's ends and settings. `exported` is from `_export_of`."""
    has_policy = dice.has("policy", POLICY_SHARE)
    has_forwarders = has_policy and dice.has("forwarders", FORWARDERS_SHARE)
    setup = _setup(era, dice.muted)
    ends = _rank_ends(dice, setup, can_route=has_forwarders or not has_policy, has_joiner=has_joiner)
    if exported:
        ends = (OUTSIDE, exported, *(name for name in ends if name not in (OUTSIDE, exported)))
    leads = ends[: dice.choice((2, 3, 3, 4))]
    has_survey = dice.has("survey", SURVEY_SHARE_WITH_POLICY if has_policy else SURVEY_SHARE)
    cast = (*leads, *dice.sample(ends[len(leads) :], len(ends) - len(leads)))[:SURVEY_ENDS] if has_survey else leads
    places = _choose_places(dice, leads, possible_places(dice, has_policy=has_policy, has_forwarders=has_forwarders))
    has_bridge_netfilter = not dice.has("no-bridge-netfilter", 0.25)
    opening = Story(
        cast=cast,
        steps=(),
        places=tuple((guest, dice.choice(places)) for guest in cast if guest in GUESTS),
        policy=choose_policy(dice, cast, has_forwarders=has_forwarders) if has_policy and dice.chance(0.8) else None,
        # The twin would drop bridged packets in any case.
        drops_invalid=dice.has("drops-invalid", 0.4) and has_bridge_netfilter,
        has_bridge_netfilter=has_bridge_netfilter,
        is_congested=dice.has("congestion", 0.15) and not limits.sleeve_ignores_congestion(era),
        mark_rules=_choose_mark_rules(dice, has_policy=has_policy) if OUTSIDE in cast else None,
        has_bystanders="bystanders" not in dice.muted,
        setup=setup,
    )
    ipv6_share = 0 if "ipv6" in dice.muted else dice.choice((0, 0, 0.5, 1))
    silent_share = dice.choice((0, 0.3, 0.8))
    vias = [Via.DIRECT, Via.EXPORT, Via.EXPORT] if exported else _choose_vias(dice)
    return Draft(dice, Situation(opening), leads, places, vias, ipv6_share, silent_share, has_policy, has_forwarders)


def _use_export(draft: Draft, target: str) -> None:
    """Use an export by TCP and by UDP, and see whether it has also opened the route to its endpoint.

    An endpoint that can change its address then does so, and the UDP flow continues.
    """
    situation, muted = draft.situation, draft.dice.muted
    flow = steps.Datagram(OUTSIDE, target, via=Via.EXPORT)
    opening: list[Step] = [flow, steps.Datagram(OUTSIDE, target, source_port=Port.HIGH)]
    if dimension_of(steps.Connect) not in muted:
        opening.insert(0, steps.Connect(OUTSIDE, target, via=Via.EXPORT, connection=len(situation.past)))
    if target == RENUMBERED and dimension_of(steps.Renumber) not in muted:
        opening += [steps.Renumber(), flow]
    for step in opening:
        _add_first_playable(situation, [step])


def _write(draft: Draft, weights: dict[type[Step], float], length: int) -> None:
    """Add random steps until the story has this length."""
    situation = draft.situation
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
    _talk_on_all_connections(draft)


def _deny_open_connections(draft: Draft) -> None:
    """Close one direction or both, and then use all connections and the last flow of each UDP server."""
    situation = draft.situation
    denial = replace(draft.dice.choice(DENIALS), has_forwarders=draft.has_forwarders)
    _add_first_playable(situation, [steps.SetPolicy(denial)])
    _talk_on_all_connections(draft)
    for server, request in {it.target: it for it in situation.past if isinstance(it, steps.Datagram)}.items():
        for step in draft.dice.sample((steps.Push(situation.end_at(server)), request), 2):
            _add_first_playable(situation, [step])


def _talk_on_all_connections(draft: Draft) -> None:
    situation = draft.situation
    for connect in situation.connections.values():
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


def _setup(era: eras.Era, muted: Collection[str]) -> steps.Setup:
    setup = era.setup
    for dimension, fields in SETUP_DIMENSIONS.items():
        if dimension in muted:
            setup = replace(setup, **fields)
    return setup


def _rank_ends(dice: Dice, setup: steps.Setup, *, can_route: bool, has_joiner: bool) -> tuple[str, ...]:
    """Order the ends at random, preferring one host and the main subnet."""
    near, weights = dice.choice(FOUNDERS), {}
    for name in filter(setup.has_end, dice.unmuted(ENDS)):
        end = ENDS[name]
        if (end.host == JOINER and not has_joiner) or (name == BEHIND_ROUTER and not can_route):
            continue
        is_favoured = near in (name, end.host) or name in GUESTS or end.host == JOINER
        weights[name] = (2.5 if is_favoured else 1) * (1 if MAIN in end.subnets else 0.7)
    return tuple(sorted(weights, key=lambda name: dice.expovariate(weights[name])))


def _choose_mark_rules(dice: Dice, *, has_policy: bool) -> MarkRules | None:
    choices = [it for it in dice.unmuted(MarkRules) if not (has_policy and limits.overwrites_the_policys_marks(it))]
    return dice.choice(choices) if choices and dice.chance(MARK_RULES_SHARE) else None


def _choose_places(dice: Dice, cast: Sequence[str], names: Sequence[str]) -> list[str]:
    """Choose a few of these places for guests, two of them on one host."""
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
    # See `artefacts.conntrack_holds_the_twins_policy_state`.
    weights[steps.FlushConntrack if draft.has_policy else steps.SetPolicy] = 0
    if draft.has_policy:
        # Few ends can hold the address, so one early move is enough.
        weights[steps.MoveAddress] = THEME_WEIGHT / 4 if draft.has_forwarders else 1
    if OUTSIDE in draft.cast and Via.EXPORT in draft.vias:
        weights[steps.Renumber] = THEME_WEIGHT / 4
    if not draft.situation.story.setup.has_tiny_maps:
        weights[steps.Churn] = 0
    return {kind: weight for kind, weight in weights.items() if dimension_of(kind) not in dice.muted}
