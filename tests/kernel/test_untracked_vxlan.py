"""VXLAN leaves no entries in the conntrack table, unless the host's firewall or NAT rules need them."""

from __future__ import annotations

import os
import shlex
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from datapath.checks import diagnostics
from datapath.firewall import conntrack, nftables_netlink, stateful_rules, untracked_vxlan
from datapath.netns import run_in
from tests.kernel.datapath_world import PORT, Host, Namespace, ipv6_underlay, pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
World = tuple[Host, Host, tuple[str, str]]
FLOWS = 50
TRACKING = "table inet tracks { chain input { type filter hook input priority 0; ct state invalid drop; }; }"
DROPPING = "type filter hook input priority 0; policy drop; ct state established,related accept"
NFTABLES = {
    "type filter hook input priority 0; ct state new accept": False,
    f"{DROPPING}; udp dport 6783-6784 accept; tcp dport 22 ct state new accept": False,
    f"{DROPPING}; udp dport 53 ct state new accept; ct status dnat accept; udp dport 6784 accept": False,
    f"{DROPPING}; udp dport 6784 ct state {{ new, untracked }} accept": False,
    f"{DROPPING}; udp dport {{ 53, 6783-6784 }} ct state new accept": True,
    f"{DROPPING}; ct state vmap {{ invalid : drop, new : jump allowed }}": True,
    "type filter hook input priority 0; ct state new jump allowed; reject": True,
    "type filter hook input priority 0; ct state untracked drop": True,
    "type filter hook output priority 0; ct state != { new, established } drop": True,
    "type route hook output priority 0; ct state new meta mark set 7": True,
    "type filter hook prerouting priority 0; ct mark set 7": True,
    "type filter hook forward priority 0; policy drop; ct state new accept": False,
}
IPTABLES = {
    "-P FORWARD DROP; -A FORWARD -m conntrack --ctstate NEW -j ACCEPT": False,
    "-P INPUT DROP; -A INPUT -p udp --dport 6784 -j ACCEPT; -A OUTPUT -m state --state NEW -j ACCEPT": False,
    "-N KUBE; -A KUBE -d 10.96.0.9 -j REJECT; -A INPUT -m conntrack --ctstate NEW -j KUBE": False,
    "-P INPUT DROP; -A INPUT -p udp -m multiport --dports 53,6783:6784 -m state --state NEW -j ACCEPT": True,
    "-N IN; -A IN -j ACCEPT; -A INPUT -m conntrack --ctstate NEW -j IN; -A INPUT -j REJECT": True,
    "-A INPUT -m conntrack ! --ctstate NEW,ESTABLISHED -j DROP": True,
    "-t mangle -A OUTPUT -j CONNMARK --restore-mark": True,
}


@pytest.fixture
def namespace() -> Iterator[Namespace]:
    created = Namespace()
    yield created
    created.remove()


@pytest.fixture
def world() -> Iterator[World]:
    a, b, addresses = pair()
    run(a, "nft", TRACKING)
    yield a, b, addresses
    a.remove()
    b.remove()


def run(host: Namespace, *args: str) -> None:
    result = host.sh(*args)
    assert result.returncode == 0, result.stderr


def is_untracked(host: Host) -> bool:
    assert host.run(host.driver.untracked_vxlan.check) == ""
    return host.run(lambda: nftables_netlink.has_table("inet", untracked_vxlan.TABLE))


def entries_for_flows(a: Host, b: Host) -> int:
    """Exchange a datagram in each of many flows; return by how many entries the conntrack table of A grows."""
    before = a.run(conntrack.usage)[0]
    with run_in(b.containers[0].path, lambda: socket.socket(type=socket.SOCK_DGRAM)) as server:
        server.bind(("10.32.0.2", 0))
        server.settimeout(10)
        for _ in range(FLOWS):
            with run_in(a.containers[0].path, lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
                client.settimeout(10)
                client.sendto(b"hello", server.getsockname())
                server.sendto(*server.recvfrom(16))
                assert client.recv(16) == b"hello"
    return a.run(conntrack.usage)[0] - before


@pytest.mark.parametrize(("chain", "expected"), NFTABLES.items())
def test_rules_of_nftables_that_need_tracking_are_recognised(namespace: Namespace, chain: str, expected: bool) -> None:
    run(
        namespace,
        "nft",
        f"table inet theirs {{ chain allowed {{ udp dport 6784 accept; }}; chain base {{ {chain}; }}; }}",
    )
    assert namespace.run(lambda: stateful_rules.needs_tracking(PORT)) == expected


@pytest.mark.parametrize("backend", ["nft", "legacy"])
@pytest.mark.parametrize(("rules", "expected"), IPTABLES.items())
def test_rules_of_iptables_that_need_tracking_are_recognised(
    namespace: Namespace, backend: str, rules: str, expected: bool
) -> None:
    for rule in rules.split("; "):
        run(namespace, f"iptables-{backend}", "-w", *shlex.split(rule))
    assert namespace.run(lambda: stateful_rules.needs_tracking(PORT)) == expected


def test_vxlan_flows_leave_no_conntrack_entries_over_ipv4_and_ipv6(world: World) -> None:
    a, b, _ = world
    assert entries_for_flows(a, b) >= FLOWS
    eventually(lambda: is_untracked(a))
    assert entries_for_flows(a, b) <= 0
    with ipv6_underlay(*world):
        eventually(lambda: is_untracked(a) and entries_for_flows(a, b) <= 0)


@pytest.mark.parametrize(
    "chain",
    [
        f"{DROPPING}; udp dport 6784 ct state new accept",
        "type nat hook postrouting priority 100; udp dport 6784 snat ip to 192.0.2.9",
    ],
    ids=["firewall", "nat"],
)
def test_vxlan_is_tracked_again_while_a_rule_needs_conntrack(world: World, chain: str) -> None:
    a, _, _ = world
    eventually(lambda: is_untracked(a))
    run(a, "nft", f"table inet theirs {{ chain base {{ {chain}; }}; }}")
    eventually(lambda: not is_untracked(a))
    run(a, "nft", "delete table inet theirs")
    eventually(lambda: is_untracked(a))
    a.run(a.driver.remove_all)
    assert "weave" not in a.sh("nft", "list", "tables").stdout


def test_doctor_warns_before_the_conntrack_table_is_full(
    world: World, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    a, b, _ = world
    count = entries_for_flows(a, b)
    assert a.run(lambda: list(diagnostics.conntrack_findings())) == []
    # The real limit belongs to the whole machine.
    (tmp_path / "max").write_text(str(count + 10))
    monkeypatch.setattr(conntrack, "COUNT_MAX", tmp_path / "max")
    (finding,) = a.run(lambda: list(diagnostics.conntrack_findings()))
    assert f"of at most {count + 10} entries" in finding.result
