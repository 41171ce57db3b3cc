"""Tests that `weave doctor` reports the rules that overwrite the whole packet mark, and no others."""

from __future__ import annotations

import pytest

from adapters.command.lab.hosts import Lab
from core.health.diagnostic import WARNING
from datapath.checks.foreign_marks import mark_findings
from datapath.netns import run_in
from tests.kernel.checks.doctor_lab import finding_text, run_on_a
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def mark_results(lab: Lab) -> list[str]:
    return [item.result for item in run_in(str(lab.namespace("A").path), lambda: list(mark_findings("weave", 6784)))]


@pytest.mark.parametrize("tool", ["iptables-nft", "iptables-legacy"])
@pytest.mark.parametrize(
    ("rule", "count"),
    [
        ("-p udp -j CONNMARK --restore-mark", 1),
        ("-j MARK --set-mark 2", 1),
        ("! -i weave -j MARK --set-mark 2", 0),
        ("-j CONNMARK --restore-mark --mask 0xffff", 0),
        ("-j MARK --or-mark 0x4000", 0),
        ("-j CONNMARK --save-mark", 0),
    ],
)
def test_doctor_reports_iptables_rules_that_overwrite_packet_marks(lab: Lab, tool: str, rule: str, count: int) -> None:
    run_on_a(lab, tool, "-t", "mangle", "-A", "PREROUTING", *rule.split())
    try:
        assert [f"{tool} -t mangle -A PREROUTING" in text for text in mark_results(lab)] == [True] * count
    finally:
        run_on_a(lab, tool, "-t", "mangle", "-F")


def test_doctor_reports_the_wg_quick_rule_that_overwrites_packet_marks(lab: Lab) -> None:
    rules = "meta l4proto udp meta mark set ct mark; meta mark set meta mark | 4; ct mark set mark"
    run_on_a(lab, "nft", f"table ip wg-quick-wg0 {{ chain premangle {{ {rules}; }}; }}")
    try:
        assert len(mark_results(lab)) == 1
        assert "wg-quick-wg0 premangle: meta l4proto udp meta mark set ct mark" in finding_text(
            lab, "firewall", WARNING
        )
    finally:
        run_on_a(lab, "nft", "delete", "table", "ip", "wg-quick-wg0")
