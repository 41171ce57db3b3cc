"""Tests that `weave doctor` finds the routing rules that divert traffic for containers, and that its advice works."""

import pytest

from datapath.checks.policy_routing import routing_findings
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize(
    ("rule", "result"),
    [
        ("priority 5270 lookup 52", "routed via eth0 instead of weave"),
        ("priority 100 to 10.40.7.0/24 lookup 52", "packets to 10.40.7.1 are routed via eth0"),
        ("priority 100 to 10.40.7.7 prohibit", "packets to 10.40.7.7 are rejected"),
    ],
)
@in_new_namespace
def test_rule_that_diverts_any_part_of_the_subnet_is_reported_with_a_working_remedy(rule: str, result: str) -> None:
    run("ip link add weave up type bridge")
    run("ip address add 10.32.0.1/12 dev weave label weave:expose")
    run("ip route add default dev eth0 table 52")
    run("ip rule add priority 90 fwmark 1 lookup 52")
    assert list(routing_findings("weave")) == [], "this rule applies only to marked packets"
    run(f"ip rule add {rule}")
    (finding,) = routing_findings("weave")
    assert result in finding.result
    run(finding.advice.partition("run: ")[2])
    assert list(routing_findings("weave")) == []
