"""Tests `weave doctor` on real hosts: it reports each misconfiguration, and counts the checks that pass."""

import json
import os
import signal
import socket
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.shared.agent_process import running_pid
from adapters.tools.lab.hosts import Lab
from core.health.diagnostic import ERROR, OK, WARNING
from core.kernel.nat_objects import NatRules
from datapath.firewall import nat
from datapath.netns import run_in
from tests.kernel.checks.doctor_lab import RANGE, diagnose, finding_text, run_on_a
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES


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
    assert "→ start a new network with 'weave launch --secure'" in result.stdout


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


def test_doctor_reports_a_directory_at_the_proxy_socket_path(lab: Lab, tmp_path: Path) -> None:
    assert f"rmdir {tmp_path}" in finding_text(lab, "sockets", ERROR, "-H", f"unix://{tmp_path}")


@pytest.mark.parametrize("backend", ["nft", "legacy"])
def test_doctor_reports_iptables_chains_with_a_drop_policy(lab: Lab, backend: str) -> None:
    tool = f"iptables-{backend}"
    with ExitStack() as stack:
        for chain in ("FORWARD", "INPUT"):
            run_on_a(lab, tool, "-P", chain, "DROP")
            stack.callback(lambda chain=chain: run_on_a(lab, tool, "-P", chain, "ACCEPT"))
        assert "blocks TCP 6783, UDP 6783 and UDP 6784" in finding_text(lab, "firewall", WARNING)
        assert "blocks TCP 7000 and UDP 7000 on" in finding_text(lab, "firewall", WARNING, "--port=7000", "--no-fastdp")
        stack.callback(lambda: run_in(str(lab.namespace("A").path), nat.remove))
        expose(lab)
        assert "connections from exposed subnets" in finding_text(lab, "firewall", OK)
        run_on_a(lab, tool, "-F", "FORWARD")
        assert "blocks connections from exposed subnets" in finding_text(lab, "firewall", ERROR)
        assert "NAT and forwarding rules are incomplete" in finding_text(lab, "forwarding", ERROR)


def test_doctor_suggests_a_rule_for_a_foreign_nftables_drop_chain(lab: Lab) -> None:
    run_on_a(lab, "nft", "add", "table", "inet", "theirs")
    try:
        run_on_a(lab, "nft", "add chain inet theirs way { type filter hook forward priority 0; policy drop; }")
        run_on_a(
            lab, "sh", "-ec", "ip link add docker_gwbridge type bridge; ip addr add 172.18.0.1/16 dev docker_gwbridge"
        )
        assert 'inet theirs way iifname "docker_gwbridge" oifname "to-B" accept' in finding_text(
            lab, "firewall", WARNING
        )
        run_on_a(lab, "ip", "link", "del", "docker_gwbridge")
        expose(lab)
        assert 'inet theirs way iifname "weave" oifname "to-B" accept' in finding_text(lab, "firewall", ERROR)
    finally:
        run_in(str(lab.namespace("A").path), nat.remove)
        run_on_a(lab, "nft", "delete", "table", "inet", "theirs")


def test_strict_rp_filter_is_a_warning_only_without_masquerading(lab: Lab) -> None:
    def is_warned(rules: NatRules) -> bool:
        run_in(str(lab.namespace("A").path), lambda: nat.ensure(rules))
        return any("rp_filter" in finding.result for finding in diagnose(lab))

    run_on_a(lab, "sysctl", "net.ipv4.conf.all.rp_filter=1")
    try:
        assert not is_warned(NatRules("weave", (), (), closed=(RANGE,)))
        assert is_warned(NatRules("weave", (RANGE,), ()))
    finally:
        run_in(str(lab.namespace("A").path), nat.remove)
        run_on_a(lab, "sysctl", "net.ipv4.conf.all.rp_filter=0")


def test_killed_agent_is_the_only_error_until_it_is_stopped(lab: Lab) -> None:
    runtime = Path(lab.environment("A")["WEAVE_RUNTIME_DIR"])
    run_on_a(lab, "weave", "launch", "--name=::1", "--proxy=false", "--plugin=false", "--no-restart")
    try:
        eventually(lambda: ":6783" in lab.run("A", "ss", "-lnu").stdout, "the sleeve's socket")
        os.kill(running_pid(runtime), signal.SIGKILL)
        eventually(lambda: ":678" not in lab.run("A", "ss", "-lnt").stdout, "the agent's exit")
        assert [finding.what for finding in diagnose(lab) if finding.verdict == ERROR] == ["agent"]
        assert "crashed or was killed" in finding_text(lab, "agent", ERROR)
        run_on_a(lab, "weave", "stop")
        run_on_a(lab, "weave", "doctor")
    finally:
        run_on_a(lab, "weave", "reset", "--force")


def test_closed_port_is_an_error_until_the_host_connects_outwards(lab: Lab) -> None:
    rule = ("INPUT", "-p", "tcp", "--dport", "6783", "-j", "DROP")
    with ExitStack() as stack:
        run_on_a(lab, "iptables", "-A", *rule)
        stack.callback(run_on_a, lab, "iptables", "-D", *rule)
        for host, name in (("A", "--name=::1"), ("B", "--name=::2")):
            stack.callback(lab.run, host, "weave", "reset", "--force", timeout_s=60)
            result = lab.run(host, "weave", "launch", name, "--proxy=false", "--plugin=false", timeout_s=60)
            assert result.returncode == 0, result.stderr
        assert "blocks TCP 6783" in finding_text(lab, "firewall", ERROR)
        run_on_a(lab, "weave", "connect", lab.address("B", "A"))
        eventually(lambda: "established" in lab.run("A", "weave", "status", "connections").stdout, "a connection")
        assert "blocks TCP 6783" in finding_text(lab, "firewall", WARNING)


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
