"""Stories of the twin test survive being saved, and the stored ones can still be played."""

from pathlib import Path

import pytest

from tests.plain_switch import accepted, story_file
from tests.plain_switch.generate import generate
from tests.plain_switch.situation import Situation

STORED = sorted(Path(story_file.__file__).with_name("stories").glob("*.json"))


def test_a_saved_story_is_read_back_unchanged() -> None:
    for story in map(generate, range(0, 300, 5)):
        assert story_file.loads(story_file.dumps(story)) == story


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '{"cast": ["a"]}',
        '{"cast": ["a"], "steps": [{"step": "Unknown"}]}',
        '{"cast": ["a"], "steps": [{"step": "Push", "source": "a", "sise": 1}]}',
        '{"cast": ["a"], "steps": [{"step": "Ping", "source": "a", "target": "c", "via": "mail"}]}',
    ],
)
def test_other_text_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="not a story"):
        story_file.loads(text)


@pytest.mark.parametrize("path", STORED, ids=lambda path: path.stem)
def test_no_step_of_a_stored_story_is_skipped(path: Path) -> None:
    """A new accepted difference must not silently retire a regression test."""
    story = story_file.loads(path.read_text())
    situation = Situation(story)
    for step in story.steps:
        assert accepted.is_playable(situation, step)
        situation.advance(step)
