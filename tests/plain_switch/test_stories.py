"""The shrunk stories of past faults, and a short sample of `make twin`."""

import socket
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.plain_switch import accepted, story_file
from tests.plain_switch.generate import generate
from tests.plain_switch.player import HASTY
from tests.plain_switch.search import Search
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Connect, Story, Talk
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES

SEEDS = (*range(10), *range(81, 91), *range(120, 125), *range(180, 190))
"""From four eras. They need few changes, and partly the same hosts as the stored stories, which saves most time."""
GENERATED = pytest.mark.nightly("a sample of make twin")
DELAYED_ACK_MAX_S = 0.2
STORIES = {
    **{path.stem: story_file.loads(path.read_text()) for path in Path(__file__).with_name("stories").glob("*.json")},
    **{f"seed{seed}": generate(seed) for seed in SEEDS},
}


def by_hosts(name: str) -> tuple[str, int, str]:
    """Sort stories so that those that can share their hosts follow each other."""
    return repr(STORIES[name].setup), len(STORIES[name].changes), name


@pytest.fixture(scope="module")
def search(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Search]:
    with Search(Path(sys.executable).with_name("weave"), tmp_path_factory.mktemp("logs")) as search:
        yield search


@pytest.mark.parametrize("name", sorted(name for name in STORIES if not name.startswith("seed")))
def test_no_accepted_difference_skips_a_step_of_a_stored_story(name: str) -> None:
    situation = Situation(STORIES[name])
    for step in STORIES[name].steps:
        assert accepted.is_playable(situation, step), story_file.describe(step)
        situation.advance(step)


@pytest.mark.nightly("checks the twin itself")
def test_step_leaves_no_segment_to_a_timer(search: Search) -> None:
    talks = (Talk(connection=0, is_from_server=bool(turn % 2)) for turn in range(6))
    story = Story(cast=("a1", "b1"), steps=(Connect(source="a1", target="b1", connection=0), *talks))
    player = search.player_for(story)
    assert player.play(story, HASTY) is None
    for stage in player._stages:
        stage.taps.clear()
    time.sleep(DELAYED_ACK_MAX_S)
    assert not [it for stage in player._stages for it in stage.taps.captures() if it.protocol == socket.IPPROTO_TCP]


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=GENERATED if name.startswith("seed") else ()) for name in sorted(STORIES, key=by_hosts)],
)
def test_applications_see_the_same_as_on_a_plain_switch(search: Search, name: str) -> None:
    finding = search.examine(STORIES[name])
    if finding is not None and finding.is_confirmed:
        pytest.fail(f"the last step differs:\n{story_file.dumps(finding.story)}{finding.difference}", pytrace=False)
