"""Makes a story as short and plain as possible while it still shows a difference. It does no I/O."""

import dataclasses
from collections.abc import Callable, Iterator
from dataclasses import replace

from tests.plain_switch.steps import Change, Story

Trial = Callable[[Story], int | None]
"""Plays a story, and returns the index of the step that differs."""
PLAIN_FIELDS = ("size", "tos", "version", "is_announced", "keeps_neighbours")
"""The fields of a step that are reset to their defaults, if the difference survives that."""


def shrink(story: Story, index: int, trial: Trial) -> Story:
    """Shrink a story that differs at step `index`. Its changes stay, because the hosts cannot go back before them."""
    story = _without_steps(ending_at(story, index), trial)
    while simpler := next((other for other in _simplifications(story) if trial(other) == len(other.steps) - 1), None):
        story = simpler
    return story


def ending_at(story: Story, index: int) -> Story:
    return replace(story, steps=story.steps[: index + 1])


def _without_steps(story: Story, trial: Trial) -> Story:
    """Remove runs of steps, first long ones and then single steps."""
    size = len(story.steps) - 1
    while size:
        start = 0
        while start < len(story.steps) - 1:
            stop = min(start + size, len(story.steps) - 1)
            kept = (step for step in story.steps[start:stop] if isinstance(step, Change))
            shorter = replace(story, steps=(*story.steps[:start], *kept, *story.steps[stop:]))
            index = trial(shorter) if shorter != story else None
            if index is not None and ending_at(shorter, index).changes == story.changes:
                story = ending_at(shorter, index)
            else:
                start += size
        size = min(size // 2, len(story.steps) - 1)
    return story


def _simplifications(story: Story) -> Iterator[Story]:
    plain = Story(story.cast, story.steps)
    for name in ("policy", "drops_invalid", "is_congested", "has_bridge_netfilter", "mark_rules"):
        if getattr(story, name) != getattr(plain, name):
            yield replace(story, **{name: getattr(plain, name)})
    for index, step in enumerate(story.steps):
        for field in dataclasses.fields(step):
            if field.name in PLAIN_FIELDS and getattr(step, field.name) != field.default:
                simpler = replace(step, **{field.name: field.default})
                yield replace(story, steps=(*story.steps[:index], simpler, *story.steps[index + 1 :]))
