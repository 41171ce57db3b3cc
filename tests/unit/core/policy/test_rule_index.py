"""Tests that the index returns only the rules that can match a class of addresses."""

from core.policy.digest import peer_digest
from core.policy.model import MATCH_ALL, Action, Policy, Requirement, Rule, Selector, Tier, Workloads
from core.policy.rule_index import RuleIndex
from core.policy.verdicts import UNKNOWN

WEB, DB = (Workloads(MATCH_ALL, Selector((Requirement("app", "In", (app,)),))) for app in ("web", "db"))


def policy(name: str, tier: Tier, *rules: Rule) -> Policy:
    return Policy(tier, "", name, Workloads(MATCH_ALL), rules, None)


def test_matching_rules_are_returned_once_and_in_their_original_order() -> None:
    both, anyone, db = Rule(Action.DENY, (WEB, DB)), Rule(Action.PASS, None), Rule(Action.ACCEPT, (DB,))
    index = RuleIndex((policy("admin", Tier.ADMIN, db, both, anyone),), is_into=True)
    assert [item.ingress for item in index.policies_for([peer_digest(WEB)])] == [(both, anyone)]
    assert [item.ingress for item in index.policies_for(list(map(peer_digest, (WEB, DB))))] == [(db, both, anyone)]


def test_one_network_policy_still_isolates_the_container_if_no_rule_matches() -> None:
    policies = tuple(policy(name, Tier.NAMESPACE, Rule(Action.ACCEPT, (WEB,))) for name in "ab")
    assert RuleIndex(policies, is_into=True).policies_for([]) == (policy("a", Tier.NAMESPACE),)


def test_unknown_container_gets_the_rules_that_restrict_but_not_those_that_accept() -> None:
    accept, deny = Rule(Action.ACCEPT, (WEB,)), Rule(Action.DENY, (DB,))
    index = RuleIndex((policy("admin", Tier.ADMIN, accept, deny),), is_into=True)
    assert [item.ingress for item in index.policies_for([UNKNOWN])] == [(deny,)]
