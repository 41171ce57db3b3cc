"""Tests the reference lookup in the policy maps, which the eBPF programs must match."""

from core.kernel.policy_objects import ANY_CLASS, ANY_PROTOCOL, NO_SET, ClassId, PolicyRule, SetId, verdict
from core.policy.model import TCP, UDP

SET, CLASS = SetId(1), ClassId(2)


def rules_of(*rules: PolicyRule) -> dict[tuple[object, ...], PolicyRule]:
    return {rule.key: rule for rule in rules}


def test_set_without_rules_denies_everything_but_no_set_allows_it() -> None:
    assert not verdict({}, SET, CLASS, TCP, 80)
    assert verdict({}, NO_SET, CLASS, TCP, 80)


def test_longest_port_prefix_of_the_protocol_wins() -> None:
    rules = rules_of(PolicyRule(SET, CLASS, TCP, 80, 14, True), PolicyRule(SET, CLASS, TCP, 81, 16, False))
    assert [port for port in range(78, 86) if verdict(rules, SET, CLASS, TCP, port)] == [80, 82, 83]
    assert not verdict(rules, SET, CLASS, UDP, 80)


def test_any_rule_of_the_class_precedes_the_rules_for_all_classes() -> None:
    rules = rules_of(PolicyRule(SET, CLASS, ANY_PROTOCOL, 0, 0, False), PolicyRule(SET, ANY_CLASS, TCP, 80, 16, True))
    assert not verdict(rules, SET, CLASS, TCP, 80)
    assert verdict(rules, SET, ClassId(3), TCP, 80)
