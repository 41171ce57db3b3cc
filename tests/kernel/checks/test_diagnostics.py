"""Tests the checks of devices, routes, the MTU and IP forwarding on a misconfigured host."""

from __future__ import annotations

import pytest

from adapters.command.lab.hosts import Lab
from core.health.diagnostic import ERROR, OK
from core.kernel.nat_objects import NatRules
from datapath.firewall import nat
from datapath.netns import run_in
from tests.kernel.checks.doctor_lab import RANGE, diagnose, finding_text, run_on_a
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize(
    ("setup", "undo", "what", "expected"),
    [
        ("ip link add weave type veth", "ip link del weave", "devices", "not a bridge"),
        (
            "ip link add other type vxlan id 7 dstport 6784 dev to-B",
            "ip link del other",
            "devices",
            "other uses UDP port 6784",
        ),
        (
            "ip link add vethwe-bridge type veth",
            "ip link del vethwe-bridge",
            "devices",
            "devices from Weave Net still exist: vethwe-bridge",
        ),
        (
            "ip route add 10.33.0.0/16 dev to-B",
            "ip route del 10.33.0.0/16",
            "address range",
            "overlaps with this host's route 10.33.0.0/16 dev to-B",
        ),
    ],
)
def test_doctor_reports_conflicting_devices_and_routes(
    lab: Lab, setup: str, undo: str, what: str, expected: str
) -> None:
    run_on_a(lab, *setup.split())
    try:
        assert expected in finding_text(lab, what, ERROR)
    finally:
        run_on_a(lab, *undo.split())


def test_doctor_reports_an_oversized_mtu_and_an_unresolvable_peer(lab: Lab) -> None:
    findings = diagnose(lab, "--mtu", "1490", "no-such-host.invalid")
    wrong = {item.what: item.result for item in findings if item.verdict == ERROR}
    assert "VXLAN adds 50" in wrong["MTU"]
    findings = diagnose(lab, "--mtu", "1440", "fd00::7")
    assert "VXLAN adds 70" in next(item.result for item in findings if item.what == "MTU")
    assert "peer no-such-host.invalid" in wrong["names"]


@pytest.mark.parametrize("wanted", [NatRules("weave", (RANGE,), (RANGE,)), NatRules("weave", (), (), (), (RANGE,))])
def test_doctor_reports_disabled_ip_forwarding_on_a_host_with_nat_rules(lab: Lab, wanted: NatRules) -> None:
    run_in(str(lab.namespace("A").path), lambda: nat.ensure(wanted))
    try:
        assert RANGE in finding_text(lab, "forwarding", OK)
        run_on_a(lab, "sysctl", "-qw", "net.ipv4.ip_forward=0")
        assert "IP forwarding is disabled for IPv4" in finding_text(lab, "forwarding", ERROR)
    finally:
        run_in(str(lab.namespace("A").path), nat.remove)
