"""Tests the captions of simulator actions, and the one-sentence summary of a scenario."""

from dataclasses import dataclass, replace
from typing import Any

import pytest

from sim import actions
from sim.action import Action, ActionCategory, field_types
from sim.actions import ACTIONS, AllocateAddresses, Cut, Heal, HostIndex, Kill, Relaunch, RemovePeers, Split, StepClock
from sim.report.result_text import summary
from sim.scenario import HostSpec, Scenario, Step
from tests.unit.sim.stories import PARTITIONED, A, B, C

NAMES = ("ash", "birch", "cedar")


@dataclass(frozen=True, slots=True)
class Novelty(Action):
    """An action that does not define its own caption."""

    host: HostIndex
    target: HostIndex
    """A field with one host."""
    others: tuple[HostIndex, ...]
    """A field with several hosts."""
    words: tuple[str, ...]
    """A field with several strings."""
    count: int
    """A numeric field."""


def any_of(kind: type[Any]) -> Any:
    """Return an action of the given type, with placeholder values."""
    values: dict[str, Any] = {}
    for name, hint in field_types(kind).items():
        plain = getattr(hint, "__supertype__", hint)
        values[name] = {int: 1, bool: True, str: "word"}.get(plain)
        if values[name] is None:
            values[name] = ("word",) if str in hint.__args__ else (A,)
    return kind(**values)


@pytest.mark.parametrize("kind", ACTIONS.values())
def test_every_action_has_a_caption_of_a_few_words(kind: type[Any]) -> None:
    action = any_of(kind)
    assert 0 < len(action.caption(NAMES)) <= 40
    assert action.place == getattr(action, "host", None)


@pytest.mark.parametrize(
    ("action", "text", "tone"),
    [
        (Cut(A, B), "cut ash → birch", ActionCategory.FAULT),
        (Split((A, C)), "split birch | ash cedar", ActionCategory.FAULT),
        (Heal(), "heal", ActionCategory.REPAIR),
        (RemovePeers(A, (B, C), False), "rmpeer birch cedar", ActionCategory.USE),
        (StepClock(A, -3_600_000), "clock -3600 s", ActionCategory.FAULT),
        (Relaunch(A, "10.9.0.0/24", "seed", (A, B)), "launch range 10.9.0.0/24, seed of ash birch", ActionCategory.USE),
        (Relaunch(A), "launch with the original options", ActionCategory.USE),
        (AllocateAddresses(A, ("a", "b", "c")), "allocate a, b, c", ActionCategory.USE),
        (AllocateAddresses(A, ("a", "b", "c", "d")), "allocate a, b and 2 more", ActionCategory.USE),
    ],
)
def test_actions_have_the_expected_caption_and_category(action: Any, text: str, tone: ActionCategory) -> None:
    assert (action.caption(NAMES), action.tone) == (text, tone)


def test_partition_caption_lists_only_the_smaller_side_of_a_large_network() -> None:
    names = tuple(f"h{index}" for index in range(6))
    assert Split(tuple(map(HostIndex, (0, 1, 2, 3, 5)))).caption(names) == "split h4 | the others"


def test_default_caption_lists_the_fields_of_the_action() -> None:
    caption = Novelty(A, B, (B, C), ("x",), 3).caption(NAMES)
    assert caption == "novelty target birch others birch cedar words x count 3"


def test_scenario_is_summarised_in_one_sentence() -> None:
    assert summary(PARTITIONED, 6_100) == (
        "Three hosts; within 4.3 s two containers are attached, 40 addresses are allocated, the network is "
        "partitioned, a container is detached, a machine loses power, an agent starts and one other action follows."
    )


def test_summary_covers_scenarios_with_no_steps_or_a_partial_mesh() -> None:
    quiet = Scenario("1", (HostSpec("a"),), "10.32.0.0/24", "consensus", 0)
    assert summary(quiet, 2_500) == "One host; no actions for 2.5 s."
    partial_mesh = replace(quiet, hosts=quiet.hosts * 2, walls=((A, B),), steps=(Step(7, Kill(A)),))
    assert summary(partial_mesh, 9) == "Two hosts, not fully connected; an agent is killed."


def test_no_action_caption_starts_with_a_raw_host_field() -> None:
    unknown = [name for name, kind in ACTIONS.items() if any_of(kind).caption(NAMES).startswith(f"{name} host")]
    assert unknown == []
    assert actions.Kill in ACTIONS.values()
