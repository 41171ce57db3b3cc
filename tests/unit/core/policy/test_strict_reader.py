"""Tests that a mistake in a policy document is rejected with its location."""

import re

import pytest

from core.policy.strict_reader import ITEMS_MAX, PolicyError, number, selector


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"matchLabel": {}}, "pods: unknown field 'matchLabel'; valid fields are matchLabels, matchExpressions"),
        ({"matchLabels": {"version": 2}}, "pods.version: expected a string"),
        ({"matchLabels": {"app": "a\nb"}}, "pods.app: expected a string"),
        ({"matchExpressions": {}}, "pods: expected a list, not {}"),
        ({"matchExpressions": [{}] * (ITEMS_MAX + 1)}, "pods: too many entries: 4097"),
        ({"matchExpressions": [{"key": "app", "operator": "in"}]}, "pods.matchExpressions[0].operator: expected In"),
        ({"matchExpressions": [{"key": "app", "operator": "NotIn"}]}, "In and NotIn require values"),
        ({"matchExpressions": [{"key": "app", "operator": "Exists", "values": ["a"]}]}, "must have none"),
    ],
)
def test_invalid_selector_is_rejected(document: dict[str, object], message: str) -> None:
    with pytest.raises(PolicyError, match=re.escape(message)):
        selector(document, "pods")


def test_equivalent_selectors_are_equal_and_null_fields_are_ignored() -> None:
    expression = {"key": "app", "operator": "In", "values": ["web", "web"]}
    assert selector({"matchLabels": {"app": "web"}, "other": None}, "") == selector(
        {"matchExpressions": [expression]}, ""
    )


@pytest.mark.parametrize("value", [0, 11, True, 1.0, "1"])
def test_number_must_be_an_integer_within_its_limits(value: object) -> None:
    with pytest.raises(PolicyError, match="priority: expected a number from 1 to 10"):
        number(value, "priority", 1, 10)
