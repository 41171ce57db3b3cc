"""The generator of the twin test is repeatable, reaches every dimension, and can leave each one out."""

from collections import Counter
from itertools import pairwise

import pytest

from tests.plain_switch import accepted, story_file
from tests.plain_switch.eras import ERAS, STORIES_PER_ERA, STORIES_PER_ROUND
from tests.plain_switch.generate import generate
from tests.plain_switch.layout import ENDS, EXPORTS, OUTSIDE, PLACES, RENUMBERED, Port, Via
from tests.plain_switch.makers import MAKERS
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    LINK_LOCAL,
    UNSPECIFIED,
    Connect,
    Datagram,
    Frame,
    MarkRules,
    Renumber,
    Request,
    SetPolicy,
    Story,
    Talk,
)

pytestmark = pytest.mark.nightly("only the nightly twin test generates stories")
SEEDS = range(1234, 1234 + STORIES_PER_ROUND)


@pytest.fixture(scope="module")
def stories() -> list[Story]:
    return [generate(seed) for seed in SEEDS]


def test_a_seed_always_gives_the_same_story(stories: list[Story]) -> None:
    assert generate(SEEDS[7]) == stories[7] != stories[8]


def test_one_round_of_eras_has_every_setting_and_each_kind_of_step_often(stories: list[Story]) -> None:
    steps = [step for story in stories for step in story.steps]
    kinds = Counter(type(step) for step in steps)
    assert [kind for kind in MAKERS if kinds[kind] < 10] == []
    assert {step.via for step in steps if isinstance(step, Request)} == set(Via)
    assert {name for story in stories for name in story.cast} == set(ENDS)
    assert {place for story in stories for _, place in story.places} == set(PLACES)
    assert {(story.setup, story.changes) for story in stories} >= {(era.setup, era.changes) for era in ERAS}


def test_one_round_has_all_mark_rules_and_unconfigured_sources(stories: list[Story]) -> None:
    frames = [step for story in stories for step in story.steps if isinstance(step, Frame)]
    assert {story.mark_rules for story in stories} == {None, *MarkRules}
    assert {frame.claimed_address for frame in frames} >= {UNSPECIFIED, LINK_LOCAL}


def test_a_short_run_often_uses_a_connection_after_a_denial(stories: list[Story]) -> None:
    pairs = (pair for story in stories[:STORIES_PER_ERA] for pair in pairwise(story.steps))
    policies = [first.policy for first, second in pairs if isinstance(first, SetPolicy) and isinstance(second, Talk)]
    assert sum(() in (policy.ingress, policy.egress) for policy in policies if policy) >= 10


@pytest.mark.parametrize("era", range(len(ERAS)))
def test_each_era_uses_each_export_from_the_outside_and_replaces_an_endpoint_under_udp(
    stories: list[Story], era: int
) -> None:
    own = [story for story in stories if story.setup == ERAS[era].setup]
    steps = {step for story in own for step in story.steps}
    connects = {(step.source, step.target, step.via) for step in steps if isinstance(step, Connect)}
    for target in filter(ERAS[era].setup.has_end, EXPORTS.keys() - {OUTSIDE}):
        assert (OUTSIDE, target, Via.EXPORT) in connects
        assert Datagram(OUTSIDE, target, via=Via.EXPORT) in steps
        assert Datagram(OUTSIDE, target, source_port=Port.HIGH) in steps
    flow = Datagram(OUTSIDE, RENUMBERED, via=Via.EXPORT)
    splits = [(story.steps, story.steps.index(Renumber())) for story in own if Renumber() in story.steps]
    assert any(flow in steps[:at] and flow in steps[at:] for steps, at in splits)


def test_every_step_is_playable(stories: list[Story]) -> None:
    for story in stories:
        situation = Situation(story)
        for step in story.steps:
            assert accepted.is_playable(situation, step)
            situation.advance(step)


def test_the_stories_of_an_era_can_share_their_hosts() -> None:
    stories = [generate(seed) for seed in range(STORIES_PER_ERA)]
    for earlier, later in pairwise(stories):
        assert later.setup == earlier.setup
        assert later.changes[: len(earlier.changes)] == earlier.changes


@pytest.mark.parametrize(
    ("dimension", "text"),
    [
        ("move-guest", '"MoveGuest"'),
        ("join", '"Join"'),
        ("x", '"x"'),
        ("lan", '"a-lan"'),
        ("export", '"export"'),
        ("policy", '"policy"'),
        ("forwarders", '"has_forwarders"'),
        ("inner-subnet", '"serves_inner_subnet"'),
        ("tiny-maps", '"has_tiny_maps"'),
        ("silent-moves", '"is_announced"'),
    ],
)
def test_a_muted_dimension_does_not_occur(dimension: str, text: str) -> None:
    def has_it(story: Story) -> bool:
        return text in story_file.dumps(story).replace('"claimed_address": "x"', "")

    seeds = (*range(30, 60), *range(180, 210))
    assert any(has_it(generate(seed)) for seed in seeds)
    assert not any(has_it(generate(seed, [dimension])) for seed in seeds)
