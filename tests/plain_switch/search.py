"""Plays seeded stories, shrinks a difference, and confirms it on fresh hosts.

Stories are played in haste, on hosts that earlier ones have used. Only what survives a careful play on fresh hosts is
reported, so neither a busy machine nor an earlier story causes a false alarm.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from tests.plain_switch.player import CAREFUL, HASTY, SHRINKING, Difference, Player, fresh_hosts
from tests.plain_switch.shrink import ending_at, shrink
from tests.plain_switch.steps import Change, Setup, Story


@dataclass(frozen=True, slots=True)
class Finding:
    story: Story
    difference: Difference
    is_confirmed: bool


class Search(ExitStack):
    """Keeps the hosts between stories, until it is closed."""

    def __init__(self, command: Path, logs: Path) -> None:
        """`command` is the `weave` under test, and `logs` the directory for its logs if it cannot be tested."""
        super().__init__()
        self._command = command
        self._logs = logs
        self._player: Player | None = None

    def examine(self, story: Story) -> Finding | None:
        """Play a story, and investigate its first difference."""
        player = self.player_for(story)
        difference = player.play(story, HASTY)
        if difference is None:
            return None
        story = ending_at(story, difference.index)
        for candidate in _candidates(player, story):
            if confirmed := self.replay(candidate):
                return Finding(ending_at(candidate, confirmed.index), confirmed, is_confirmed=True)
        return Finding(story, difference, is_confirmed=False)

    def replay(self, story: Story, say: Callable[[str], None] | None = None) -> Difference | None:
        """Play a story carefully, on fresh hosts."""
        with fresh_hosts(story.setup, self._command, self._logs) as player:
            return player.play(story, CAREFUL, say)

    def player_for(self, story: Story) -> Player:
        """Return the present hosts, or fresh ones if the story needs others."""
        if self._player is None or not self._player.can_play(story):
            self.close()
            self._player = self.enter_context(fresh_hosts(story.setup, self._command, self._logs))
        return self._player


def _candidates(player: Player, story: Story) -> Iterator[Story]:
    """Yield the stories that may show the difference on fresh hosts, simplest first."""

    def trial(shorter: Story) -> int | None:
        difference = player.play(shorter, SHRINKING)
        return difference.index if difference else None

    # A fault of something's first use does not recur on the same hosts, so its story cannot be shrunk there.
    index = trial(story)
    shrunk = story if index is None else shrink(story, index, trial)
    plain = replace(shrunk, setup=Setup(), steps=tuple(step for step in shrunk.steps if not isinstance(step, Change)))
    yield from dict.fromkeys((story,) if index is None else (plain, shrunk, story))
