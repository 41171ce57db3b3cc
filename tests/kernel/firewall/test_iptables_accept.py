"""Tests where our ACCEPT rules go in a chain that has an administrator's rules."""

import pytest

from datapath.firewall import iptables_accept
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
BLOCK, CATCH_ALL = "-A FORWARD -s 192.0.2.0/24 -j DROP", "-A FORWARD -j DROP"


def rules() -> list[str]:
    return ["ours" if "weave: " in line else line for line in run("iptables-nft -S FORWARD").splitlines()[1:]]


@pytest.mark.parametrize("bridge", ["weave", 'we"ave'])
@in_new_namespace
def test_rule_overrides_a_catch_all_but_no_explicit_drop(bridge: str) -> None:
    rule = iptables_accept.within(bridge)
    run(f"iptables-nft {BLOCK}")
    run(f"iptables-nft {CATCH_ALL}")
    for _ in range(2):
        iptables_accept.ensure((4,), rule)
        assert rules() == [BLOCK, "ours", CATCH_ALL]
    assert [iptables_accept.remove(rule) for _ in range(2)] == [True, False]
    assert rules() == [BLOCK, CATCH_ALL]


@in_new_namespace
def test_packets_stay_marked_for_a_chain_that_iptables_cannot_list() -> None:
    run("iptables-nft -P FORWARD ACCEPT")
    run(f"iptables-nft {BLOCK}")
    assert not iptables_accept.is_needed((4,))
    run("nft add rule ip filter FORWARD reject")
    assert iptables_accept.is_needed((4,))
    before = run("nft list ruleset")
    iptables_accept.ensure((4,), *iptables_accept.marked("weave"))
    assert run("nft list ruleset") == before


@in_new_namespace
def test_rule_behind_a_new_catch_all_is_moved_before_it() -> None:
    rule = iptables_accept.within("weave")
    run("iptables-nft -P FORWARD DROP")
    iptables_accept.ensure((4,), rule)
    run("iptables-nft -I FORWARD -j DROP")
    assert iptables_accept.is_missing(rule, run("iptables-nft -S FORWARD").splitlines())
    iptables_accept.ensure((4,), rule)
    assert rules() == ["ours", CATCH_ALL]
