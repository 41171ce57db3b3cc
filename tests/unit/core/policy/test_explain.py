"""Tests the explanation of whether a connection is allowed."""

from __future__ import annotations

from core.events import (
    PolicyExplain,
)
from tests.unit.core.policy.policy_host import WEB_FROM_API, PolicyHost


def test_policy_explain_reports_the_verdict_and_the_deciding_rule():
    host = PolicyHost()
    explain = lambda source, target, port="80": host.run_command(PolicyExplain(source, target, port))  # noqa: E731  # short
    assert explain("x", "y") == "allowed: there is no network policy\n"
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.apply_policies(WEB_FROM_API)
    assert explain("far", "c2").splitlines() == [
        "allowed: default/far to default/c2 on 80/tcp",
        "  egress of default/far: not restricted by any policy",
        "  ingress of default/c2: default/web-from-api allows it, ingress rule 1",
        "    since 1970-01-01 00:00:00 UTC, by anna",
    ]
    denied = explain("192.0.2.1", "default/c2", "81/udp")
    assert denied.startswith("denied: 192.0.2.1 to default/c2 on 81/udp\n")
    assert "default/web-from-api selects default/c2, and no rule of any policy allows it" in denied
    assert "no container named 'nobody'" in explain("nobody", "c2")
    assert "is not a valid port" in explain("far", "c2", "http")
