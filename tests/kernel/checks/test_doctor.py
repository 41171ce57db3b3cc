"""Tests `weave doctor` on real hosts: it reports each misconfiguration, and counts the checks that pass."""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.agent.wiring.host import diagnose_host
from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.hosts import Lab
from adapters.shared.options.settings import parse as parse_options
from core.health.diagnostic import ERROR, OK, WARNING, Finding
from core.kernel.nat_objects import NatRules
from datapath.checks.foreign_marks import mark_findings
from datapath.firewall import nat
from datapath.netns import run_in
from tests.support.labs import lab_file, quiet_lab

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
NAME = f"wnd{os.getpid()}"
ONE = lab_file(NAME, "AB", launch=None)
RANGE = "10.32.0.0/12"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(ONE) as lab:
        yield lab


def diagnose(lab: Lab, *options: str) -> tuple[Finding, ...]:
    """Return the findings on A, as if it had last been launched with `options`."""
    env = {"WEAVE_RUNTIME_DIR": str(lab_kernel.directory(NAME, "A") / "run")}
    return run_in(str(lab.namespace("A").path), lambda: tuple(diagnose_host(parse_options(options, env))))


def finding_text(lab: Lab, what: str, verdict: str, *options: str) -> str:
    """Return the result and advice of the findings with the given topic and verdict."""
    findings = diagnose(lab, *options)
    texts = [f"{item.result}; {item.advice}" for item in findings if (item.what, item.verdict) == (what, verdict)]
    assert texts, findings
    return "\n".join(texts)


def run_on_a(lab: Lab, *args: str) -> None:
    result = lab.run("A", *args, timeout_s=60)
    assert result.returncode == 0, f"{' '.join(args)}: {result.stderr}"


def expose(lab: Lab) -> None:
    run_in(str(lab.namespace("A").path), lambda: nat.ensure(NatRules("weave", (RANGE,), (RANGE,))))


def test_doctor_counts_passed_checks_and_lists_them_in_json(lab: Lab) -> None:
    listed = json.loads(lab.run("A", "weave", "doctor", "--json", timeout_s=60).stdout)
    good = [item["what"] for item in listed if item["verdict"] == OK]
    result = lab.run("A", "weave", "doctor", timeout_s=60)
    assert result.returncode == 0, result.stdout
    for what in ("kernel", "kernel features", "nftables", "services", "devices", "MTU", "forwarding", "ports", "disk"):
        assert what in good
    assert result.stdout.endswith(f"\n{len(good)} checks are ok\n")
    assert "look   agent: weave is not running" in result.stdout
    assert "→ start it with 'weave launch --resume'" in result.stdout


@pytest.mark.parametrize(
    ("kind", "port", "option"),
    [
        (socket.SOCK_STREAM, 6783, "--port"),
        (socket.SOCK_DGRAM, 6784, "--port"),
        (socket.SOCK_STREAM, 6784, "--http-addr"),
    ],
)
def test_doctor_reports_a_port_in_use_and_the_option_that_changes_it(
    lab: Lab, kind: int, port: int, option: str
) -> None:
    def occupy() -> socket.socket:
        holder = socket.socket(socket.AF_INET, kind)
        holder.bind(("127.0.0.1", port))
        if kind == socket.SOCK_STREAM:
            holder.listen()
        return holder

    with run_in(str(lab.namespace("A").path), occupy):
        text = finding_text(lab, "ports", ERROR)
        if port == 6783:
            result = lab.run("A", "weave", "doctor", "--json", timeout_s=60)
            assert result.returncode == 1
            assert ERROR in {item["verdict"] for item in json.loads(result.stdout)}
    assert f":{port}: address already in use" in text
    assert option in text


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


def test_doctor_reports_a_directory_at_the_proxy_socket_path(lab: Lab, tmp_path: Path) -> None:
    assert f"rmdir {tmp_path}" in finding_text(lab, "sockets", ERROR, "-H", f"unix://{tmp_path}")


def test_doctor_reports_an_oversized_mtu_and_an_unresolvable_peer(lab: Lab) -> None:
    findings = diagnose(lab, "--mtu", "1490", "no-such-host.invalid")
    wrong = {item.what: item.result for item in findings if item.verdict == ERROR}
    assert "VXLAN adds 50" in wrong["MTU"]
    findings = diagnose(lab, "--mtu", "1440", "fd00::7")
    assert "VXLAN adds 70" in next(item.result for item in findings if item.what == "MTU")
    assert "peer no-such-host.invalid" in wrong["names"]


@pytest.mark.parametrize("backend", ["nft", "legacy"])
def test_doctor_reports_iptables_chains_with_a_drop_policy(lab: Lab, backend: str) -> None:
    tool = f"iptables-{backend}"
    with ExitStack() as stack:
        for chain in ("FORWARD", "INPUT"):
            run_on_a(lab, tool, "-P", chain, "DROP")
            stack.callback(lambda chain=chain: run_on_a(lab, tool, "-P", chain, "ACCEPT"))
        assert f"{tool} drops forwarded packets by default" in finding_text(lab, "firewall", OK)
        assert "allow TCP 6783, UDP 6783 and UDP 6784" in finding_text(lab, "firewall", WARNING)
        stack.callback(lambda: run_in(str(lab.namespace("A").path), nat.remove))
        expose(lab)
        assert "weavenet's rules accept" in finding_text(lab, "firewall", OK)
        run_on_a(lab, tool, "-F", "FORWARD")
        assert "including the traffic of this exposed host" in finding_text(lab, "firewall", ERROR)
        assert "NAT and forwarding rules are incomplete" in finding_text(lab, "forwarding", ERROR)


def test_doctor_suggests_a_rule_for_a_foreign_nftables_drop_chain(lab: Lab) -> None:
    run_on_a(lab, "nft", "add", "table", "inet", "theirs")
    try:
        run_on_a(lab, "nft", "add chain inet theirs way { type filter hook forward priority 0; policy drop; }")
        assert "chain inet theirs way drops" in finding_text(lab, "firewall", WARNING)
        expose(lab)
        assert "add to that chain: iifname weave accept" in finding_text(lab, "firewall", ERROR)
    finally:
        run_in(str(lab.namespace("A").path), nat.remove)
        run_on_a(lab, "nft", "delete", "table", "inet", "theirs")


@pytest.mark.parametrize("wanted", [NatRules("weave", (RANGE,), (RANGE,)), NatRules("weave", (), (), (), (RANGE,))])
def test_doctor_reports_disabled_ip_forwarding_on_a_host_with_nat_rules(lab: Lab, wanted: NatRules) -> None:
    run_in(str(lab.namespace("A").path), lambda: nat.ensure(wanted))
    try:
        assert RANGE in finding_text(lab, "forwarding", OK)
        run_on_a(lab, "sysctl", "-qw", "net.ipv4.ip_forward=0")
        assert "IP forwarding is disabled for IPv4" in finding_text(lab, "forwarding", ERROR)
    finally:
        run_in(str(lab.namespace("A").path), nat.remove)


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


def test_doctor_blames_a_firewall_for_no_route_to_a_pingable_host(lab: Lab) -> None:
    reject = ("iptables", "-A", "INPUT", "-p", "tcp", "-j", "REJECT", "--reject-with", "icmp-host-prohibited")
    assert lab.run("B", *reject).returncode == 0
    run_on_a(lab, "weave", "launch", "--name=::1", "--proxy=false", "--plugin=false", lab.address("B", "A"))
    try:
        end_s = time.monotonic() + 60
        while "no route to host" not in lab.run("A", "weave", "status", "connections").stdout:
            assert time.monotonic() < end_s
        assert "but the host responds to ping: a firewall" in lab.run("A", "weave", "doctor", timeout_s=60).stdout
        assert lab.run("B", "iptables", "-A", "INPUT", "-p", "icmp", "-j", "DROP").returncode == 0
        assert "→ if that host answers pings" in lab.run("A", "weave", "doctor", timeout_s=60).stdout
    finally:
        run_on_a(lab, "weave", "reset", "--force")


def test_single_host_can_be_reset_right_after_launch_without_force(lab: Lab) -> None:
    launch = ("weave", "launch", "--name=::1", "--proxy=false", "--plugin=false")
    for args in (launch, ("weave", "prime"), ("weave", "stop")):
        run_on_a(lab, *args)
    assert lab.run("B", "iptables", "-I", "INPUT", "-j", "DROP").returncode == 0
    run_on_a(lab, *launch, lab.address("B", "A"))
    run_on_a(lab, "weave", "reset")
