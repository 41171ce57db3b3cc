"""Tests the checks of devices, routes, the MTU and IP forwarding on a misconfigured host."""

import re

import pytest

from adapters.tools.lab.hosts import Lab
from core.health.diagnostic import ERROR, OK, WARNING
from core.kernel.nat_objects import NatRules
from datapath.firewall import nat
from datapath.netns import run_in
from tests.kernel.checks.doctor_lab import RANGE, diagnose, finding_text, run_on_a
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
DUAL_STACK = f"{RANGE},fd00:32::/64"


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


@pytest.mark.parametrize(
    ("ranges", "link_mtu", "mtu", "change"),
    [
        (RANGE, 1280, "1376", "--mtu 1156"),
        (RANGE, 600, "576", "underlay to 700"),
        (DUAL_STACK, 1400, "1376", "--mtu 1280"),
        (DUAL_STACK, 1280, "1280", "underlay to 1404"),
    ],
)
def test_advice_for_an_oversized_mtu_is_accepted_and_ends_the_error(
    lab: Lab, ranges: str, link_mtu: int, mtu: str, change: str
) -> None:
    options = ("--ipalloc-range", ranges, lab.address("B", "A"))
    run_on_a(lab, "ip", "link", "set", "to-B", "mtu", str(link_mtu))
    try:
        advice = finding_text(lab, "MTU", ERROR, "--mtu", mtu, *options)
        assert re.findall(r"--mtu \d+|underlay to \d+", advice) == [change]
        if change.startswith("--mtu"):
            mtu = change.split()[-1]
        else:
            run_on_a(lab, "ip", "link", "set", "to-B", "mtu", change.split()[-1])
        assert finding_text(lab, "MTU", OK, "--mtu", mtu, *options)
    finally:
        run_on_a(lab, "ip", "link", "set", "to-B", "mtu", "1500")


def test_doctor_reports_the_forwarding_that_the_previous_release_has_enabled(lab: Lab) -> None:
    run_on_a(lab, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv4.conf.lo.tag=0x776501", "net.ipv4.conf.all.tag=0")
    try:
        assert "0.18.0 has enabled IPv4 forwarding" in finding_text(lab, "routing", WARNING)
    finally:
        run_on_a(lab, "sysctl", "-qw", "net.ipv4.conf.lo.tag=0")


def test_advice_for_strict_rp_filter_works_for_a_bridge_with_a_dot(lab: Lab) -> None:
    def advice() -> list[str]:
        return [item.advice for item in diagnose(lab, "--weave-bridge=br.7") if "strict on br.7" in item.result]

    run_on_a(lab, "ip", "link", "add", "br.7", "type", "bridge")
    run_on_a(lab, "sysctl", "net/ipv4/conf/all/rp_filter=0", "net/ipv4/conf/br.7/rp_filter=1")
    run_in(str(lab.namespace("A").path), lambda: nat.ensure(NatRules("br.7", (RANGE,), ())))
    try:
        run_on_a(lab, "sysctl", advice()[0].rpartition("sysctl ")[2])
        assert advice() == []
    finally:
        run_in(str(lab.namespace("A").path), lambda: nat.remove("br.7"))
        run_on_a(lab, "ip", "link", "del", "br.7")
