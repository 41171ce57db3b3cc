"""Tests that the routing rule for network policy exists only as long as packets may need it."""

from types import SimpleNamespace
from typing import Any

import pytest

from core.kernel.policy_objects import EgressFirewall, SetId
from datapath.bpf import network_policy
from datapath.firewall import egress_policy


class Maps:
    """A fake `PolicyMaps` that has no interfaces."""

    had_senders = False

    def has_senders(self) -> bool:
        return False


def test_routing_rule_is_removed_with_an_egress_table_that_was_never_used(monkeypatch: pytest.MonkeyPatch) -> None:
    """The container for which the table was created exited before its policies were applied."""
    rules: list[str] = []
    monkeypatch.setattr(egress_policy, "ensure", lambda *_: rules.append("rule"))
    monkeypatch.setattr(egress_policy, "remove", lambda: True)
    monkeypatch.setattr(egress_policy, "remove_routing_rule", rules.clear)
    firewall = EgressFirewall((), (("10.32.0.1", SetId(7)),), ())
    programs: Any = SimpleNamespace(policy=Maps())  # a fake
    network_policy.ensure(firewall, "weave", programs)
    assert rules
    assert network_policy.remove(firewall, programs)
    assert not rules
