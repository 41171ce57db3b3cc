"""Tests the reference evaluation of network policies, and their selectors."""

import pytest

from core.policy.model import MATCH_ALL, Action, Decision, Policy, Requirement, Rule, Tier, Workloads, evaluate

EVERYONE = Workloads(MATCH_ALL)


def policy(tier: Tier, *actions: Action) -> Policy:
    return Policy(tier, "", tier.name, EVERYONE, tuple(Rule(action, None) for action in actions), None)


@pytest.mark.parametrize(
    ("policies", "is_allowed", "decided_by"),
    [
        ([], True, None),
        ([policy(Tier.ADMIN, Action.DENY, Action.ACCEPT), policy(Tier.NAMESPACE, Action.ACCEPT)], False, "ADMIN"),
        ([policy(Tier.ADMIN, Action.PASS), policy(Tier.ADMIN, Action.DENY)], True, None),
        ([policy(Tier.ADMIN, Action.PASS), policy(Tier.BASELINE, Action.DENY)], False, "BASELINE"),
        ([policy(Tier.NAMESPACE), policy(Tier.NAMESPACE, Action.ACCEPT)], True, "NAMESPACE"),
        ([policy(Tier.NAMESPACE), policy(Tier.BASELINE, Action.ACCEPT)], False, "NAMESPACE"),
    ],
)
def test_decision_names_the_first_tier_that_does_not_pass(
    policies: list[Policy], is_allowed: bool, decided_by: str | None
) -> None:
    decision = evaluate(policies, is_into=True, matches=lambda _: True)
    assert (decision.is_allowed, decision.policy and decision.policy.name) == (is_allowed, decided_by)
    assert evaluate(policies, is_into=False, matches=lambda _: True) == Decision(True)


@pytest.mark.parametrize(
    ("operator", "met"),
    [
        ("In", [False, False, True]),
        ("NotIn", [True, True, False]),
        ("Exists", [False, True, True]),
        ("DoesNotExist", [True, False, False]),
    ],
)
def test_operators_tell_a_missing_label_from_an_empty_one(operator: str, met: list[bool]) -> None:
    requirement = Requirement("app", operator, ("web",))
    assert [requirement.is_met(labels) for labels in ({}, {"app": ""}, {"app": "web"})] == met
