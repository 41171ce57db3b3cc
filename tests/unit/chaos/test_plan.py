"""Tests that the chaos test chooses only commands that Docker accepts."""

import pytest

from tests.chaos.containers import Container
from tests.chaos.plan import Step


def verbs_for(status: str) -> set[str]:
    container = Container("a", "a-slot0-1", "web", "plugin", status, {"weave": ""}, None, frozenset())
    steps = (Step("a", 0, 0.0, "plugin", seed) for seed in range(50))
    return {step.command([container], 2).split()[1] for step in steps}


def test_a_stopped_container_may_be_started() -> None:
    assert verbs_for("exited") == {"start", "rename", "rm"}


@pytest.mark.parametrize("status", ["dead", "removing"])
def test_a_container_that_is_marked_for_removal_is_only_removed(status: str) -> None:
    assert verbs_for(status) == {"rm"}
