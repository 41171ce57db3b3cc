"""Tests how the evaluator follows a packet through chains. `tests/kernel/checks` compares it with real packets."""

import pytest

from datapath.checks.host_firewall.decision import Answer, Decision, decide
from datapath.checks.host_firewall.iptables_parser import parse_table, split_tables
from datapath.checks.host_firewall.paths import Connection, Side, inbound
from datapath.checks.host_firewall.rules import Ruleset

OPEN, BLOCKED, CANNOT_TELL = Answer.OPEN, Answer.BLOCKED, Answer.CANNOT_TELL
FROM_ANY_CLIENT = inbound(Connection(4, ("tcp",), Side("eth0"), Side("", ("192.0.2.1",), range(6783, 6784))))


def decision(policy: str, rules: str, *, by_default: bool = False) -> Decision:
    lines = (f"-A {rule}" for rule in rules.split("; ") if rule)
    listing = split_tables("\n".join(("*filter", f":INPUT {policy}", ":A -", ":B -", *lines)))["filter"]
    table = parse_table(listing, family="ip", name="filter", program="iptables-nft")
    return decide(Ruleset((table,)), FROM_ANY_CLIENT, by_default=by_default)


@pytest.mark.parametrize(
    ("policy", "rules", "answer"),
    [
        ("ACCEPT", "", OPEN),
        ("DROP", "", BLOCKED),
        # The first rule that matches decides.
        ("DROP", "INPUT -j ACCEPT; INPUT -j DROP", OPEN),
        ("ACCEPT", "INPUT -j REJECT; INPUT -j ACCEPT", BLOCKED),
        ("DROP", "INPUT -p udp -j ACCEPT", BLOCKED),
        ("DROP", "INPUT -j RETURN; INPUT -j ACCEPT", BLOCKED),
        # A jump returns to the next rule.
        ("DROP", "INPUT -j A; INPUT -j ACCEPT", OPEN),
        ("DROP", "INPUT -j A; INPUT -j ACCEPT; A -j RETURN; A -j DROP", OPEN),
        ("ACCEPT", "INPUT -j A; INPUT -j ACCEPT; A -j DROP", BLOCKED),
        # A goto returns to the policy, or to the last jump.
        ("DROP", "INPUT -g A; INPUT -j ACCEPT", BLOCKED),
        ("ACCEPT", "INPUT -g A; INPUT -j DROP", OPEN),
        ("DROP", "INPUT -g A; A -j ACCEPT", OPEN),
        ("DROP", "INPUT -j A; INPUT -j ACCEPT; A -g B; A -j DROP", OPEN),
        # Each packet of the connection must pass.
        ("DROP", "INPUT -m conntrack --ctstate NEW -j ACCEPT", BLOCKED),
        ("DROP", "INPUT -m conntrack --ctstate NEW,ESTABLISHED -j ACCEPT", OPEN),
        # A rule that matches some clients is a doubt only if it changes the result.
        ("DROP", "INPUT -s 192.0.2.7 -j ACCEPT", CANNOT_TELL),
        ("ACCEPT", "INPUT -s 192.0.2.7 -j DROP", CANNOT_TELL),
        ("ACCEPT", "INPUT -s 192.0.2.7 -j ACCEPT", OPEN),
        ("DROP", "INPUT -s 192.0.2.7 -g A; INPUT -j ACCEPT", CANNOT_TELL),
        ("DROP", "INPUT -j NFQUEUE", CANNOT_TELL),
    ],
)
def test_answer(policy: str, rules: str, answer: Answer) -> None:
    assert decision(policy, rules).answer is answer


@pytest.mark.parametrize(("policy", "target", "answer"), [("DROP", "ACCEPT", BLOCKED), ("ACCEPT", "DROP", OPEN)])
def test_default_skips_the_rules_for_some_clients(policy: str, target: str, answer: Answer) -> None:
    assert decision(policy, f"INPUT -s 192.0.2.7 -j {target}", by_default=True).answer is answer


@pytest.mark.parametrize(("rules", "chain"), [("INPUT -j A", "INPUT"), ("INPUT -j A; A -j B; B -j DROP", "B")])
def test_cause_is_in_the_chain_that_drops(rules: str, chain: str) -> None:
    cause = decision("DROP", rules).cause
    assert cause is not None
    assert [rule.chain for rule in cause.rules] == [chain]
