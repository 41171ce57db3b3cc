"""Tests that `weave doctor` reports the rules that overwrite the whole packet mark, and no others."""

import os
import re
import socket

import pytest

from adapters.tools.lab.hosts import Lab
from core.health.diagnostic import WARNING
from datapath.checks.foreign_marks import mark_findings
from datapath.netns import run_in
from tests.kernel.checks.doctor_lab import finding_text, run_on_a
from tests.kernel.edge_world import World
from tests.support.labs import NO_AGENT, consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
CLIENT = "203.0.113.5"
SECOND_UPLINK = """
ip route add default via {gateway} table 2
ip rule add priority 100 lookup main suppress_prefixlength 0
iptables -t mangle -A PREROUTING -i to-isp -m conntrack --ctstate NEW -j CONNMARK --set-mark 2
iptables -t mangle -A PREROUTING -j CONNMARK --restore-mark {mask}
ip rule add priority 200 {selector} lookup 2
sysctl -w net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.to-isp.rp_filter=0
"""
"""The usual way to send replies out of the uplink by which their connection has come."""


def mark_results(lab: Lab) -> list[str]:
    return [item.result for item in run_in(str(lab.namespace("A").path), lambda: list(mark_findings("weave")))]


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


@pytest.mark.parametrize(
    ("rule", "advice"),
    [
        pytest.param("meta mark set ct mark & 0xff00", ["TS_DEBUG_FIREWALL_MODE=iptables"], id="Tailscale 1.98"),
        pytest.param("ct mark & 0xff0000 != 0 meta mark set ct mark & 0xff0000", [], id="Tailscale 1.100"),
        pytest.param("meta mark set ct mark & 0xff", ["restrict the rule"], id="another program"),
    ],
)
def test_doctor_does_not_advise_editing_a_rule_of_tailscale(lab: Lab, rule: str, advice: list[str]) -> None:
    chain = f"chain PREROUTING {{ type filter hook prerouting priority mangle; ct state established,related {rule}; }}"
    run_on_a(lab, "nft", f"table ip6 mangle {{ {chain}; }}")
    try:
        findings = run_in(str(lab.namespace("A").path), lambda: list(mark_findings("weave")))
    finally:
        run_on_a(lab, "nft", "delete", "table", "ip6", "mangle")
    assert len(findings) == len(advice)
    assert all(text in finding.advice for text, finding in zip(advice, findings, strict=True))


def test_export_on_a_second_uplink_works_after_the_advice_is_followed() -> None:
    text = lab_file(f"wnfm{os.getpid()}", {"A": {}, "isp": NO_AGENT}, launch=consensus(1), attached=("A.a",))
    with quiet_lab(text) as lab, run_in(World(lab).path("A.a"), lambda: socket.create_server(("", 80))):
        world, gateway, export = World(lab), lab.address("isp", "A"), (lab.address("A", "isp"), 8080)

        def is_open() -> bool:
            with run_in(world.path("isp"), socket.socket) as client:
                client.bind((CLIENT, 0))
                client.settimeout(1)
                return client.connect_ex(export) == 0

        world.run("isp", "ip", "address", "add", f"{CLIENT}/32", "dev", "lo")
        world.weave("A", "service", "export", "web", "8080", "--to", f"{world.address('A.a')}:80")
        world.run("A", "sh", "-ec", SECOND_UPLINK.format(gateway=gateway, mask="", selector="fwmark 2"))
        eventually(is_open, "the export before the change")
        (finding,) = run_in(world.path("A"), lambda: list(mark_findings("weave")))
        mask, selector = re.findall(r"'((?:--mask|fwmark) .*?)'", finding.advice)
        undo = "iptables -t mangle -F; ip route flush table 2; ip rule del priority 100; ip rule del priority 200"
        advised = SECOND_UPLINK.format(gateway=gateway, mask=mask, selector=selector.replace("N", "2"))
        world.run("A", "sh", "-ec", undo + advised)
        eventually(is_open, "the export after the change")
        assert mark_results(lab) == []
