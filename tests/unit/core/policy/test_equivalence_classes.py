"""Tests which addresses the rules of a policy treat alike."""

import pytest

from core.events import (
    PolicyExplain,
)
from core.facts.keys import underlay_key
from core.facts.types import UnderlayRecord, put
from core.kernel.policy_objects import (
    verdict,
)
from tests.unit.core.policy.enforcing_host import CLOSED
from tests.unit.core.policy.policy_host import OTHER, TCP, PolicyHost, policy


@pytest.mark.parametrize(
    ("block", "allows_in", "allows_out"),
    [
        ({"cidr": "192.0.2.0/24"}, True, False),
        ({"cidr": "10.32.0.77/32"}, True, True),
        ({"cidr": "192.0.3.0/24"}, False, False),
        ({"cidr": "::/0"}, False, False),
        ({"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}, True, False),
        ({"cidr": "0.0.0.0/0", "except": ["192.0.2.7/32"]}, False, True),
    ],
)
@pytest.mark.parametrize("order", [1, -1])
def test_only_ingress_ip_blocks_match_a_host_by_its_underlay_addresses(
    block: dict, allows_in: bool, allows_out: bool, order: int
):
    host, peers = PolicyHost(), [{"ipBlock": block}]
    own = host.attach_with_labels("c2").partition("/")[0]
    host.apply_policies(CLOSED)
    host.learn_remote("weave:expose", "10.32.0.77")
    record = UnderlayRecord(("192.0.2.7/24", "fd00::7/64"), 0, 1376)
    text = policy("hosts", {"podSelector": {}, "ingress": [{"from": peers}], "egress": [{"to": peers}]})
    for step in (lambda: host.hears(OTHER, [put(underlay_key(), record)]), lambda: host.apply_policies(text))[::order]:
        step()
    assert host.allows_ingress("c2", "10.32.0.77", 80) == allows_in
    assert host.run_command(PolicyExplain("10.32.0.77", own, "80")).startswith("allowed") == allows_in
    host_class = host.kernel.policy["address", "10.32.0.77"].class_id
    assert verdict(host.kernel.policy, host.port("c2").out_of, host_class, TCP, 80) == allows_out
