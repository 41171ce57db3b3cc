"""Plays generated histories of an operator who follows weavenet's advice (`compose_operator.py`)."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from adapters.tools.compose import agent, plan
from core.views.projects import view
from tests.laws import compose_operator
from tests.laws.compose_operator import Broken, Operator

EMPTY = "the database starts without its data"
FAULTS_WITHOUT_CLAIMS = {
    "after down on the former host": (94, r"compose down$"),
    "after a restore of weavenet's backup": (135, r"with weavenet's backup"),
    "after the removal of the former host": (55, r"takes the nickname(.|\n)*weave rmpeer"),
}
"""For each way in which 0.16.0 started an empty database: a seed that finds it, and what its history must contain."""


def play(seeds: range) -> None:
    for seed in seeds:
        Operator(seed).play()


def forget_all_claims(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave the command and the views with the evidence of 0.16.0."""
    monkeypatch.setattr(agent, "claims", lambda _project: [])
    monkeypatch.setattr(view, "claims_by_project", lambda _facts: {})


@pytest.mark.parametrize("seed", [*range(30), *(seed for seed, _ in FAULTS_WITHOUT_CLAIMS.values())])
def test_the_database_never_starts_without_its_data_unless_the_operator_types_force(seed: int) -> None:
    Operator(seed).play()


@pytest.mark.nightly("many generated histories")
@pytest.mark.parametrize("first", range(100, 1100, 250))
def test_further_histories(first: int) -> None:
    play(range(first, first + 250))


@pytest.mark.parametrize("fault", FAULTS_WITHOUT_CLAIMS)
def test_without_claims_the_operator_starts_an_empty_database(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    seed, pattern = FAULTS_WITHOUT_CLAIMS[fault]
    forget_all_claims(monkeypatch)
    with pytest.raises(Broken, match=EMPTY) as caught:
        Operator(seed).play()
    assert re.search(pattern, str(caught.value), re.MULTILINE)


def test_the_operator_notices_a_dry_run_that_hands_out_force(monkeypatch: pytest.MonkeyPatch) -> None:
    def summary(planned: plan.Plan, situation: object, request: plan.Request) -> object:
        return plan.summary(planned, situation, replace(request, is_forced=True))

    monkeypatch.setattr(compose_operator, "summary", summary)
    with pytest.raises(Broken, match="untyped --force"):
        play(range(10))
