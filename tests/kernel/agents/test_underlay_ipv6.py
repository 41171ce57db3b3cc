"""Tests an overlay on a mixed underlay: hosts A and B are connected only by IPv6, and B and C by IPv4."""

import json
import os
import signal
import socket
from collections.abc import Iterator

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from core.mesh.forwarding.forwarding_state import NOWHERE
from datapath.netns import run_in
from tests.kernel.agents.spoofed_frames import BROADCAST_MAC, IPV4, MARK_SIZE, ethernet, packet
from tests.kernel.agents.transport_lab import (
    BULK_PORT,
    SINK,
    SOURCE,
    address,
    connection_line,
    lab_text,
    output_of,
    pair,
    ping,
    reaches,
    rule,
    running_lab,
    wait_for_transport,
)
from tests.kernel.packets_each_ms import Pings
from tests.support.feature_probes import has_esp, nftables_can_match_ipsec
from tests.support.labs import HostTable, consensus
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
SETUP_A = ("ip -4 addr flush dev to-B", "ip addr add fd00:6783::a/64 dev to-B nodad")
SETUP_B = ("ip -4 addr flush dev to-A", "ip addr add fd00:6783::b/64 dev to-A nodad")
PREFERRED = "fd00:6783::aa"
"""A second address of A. Its kernel prefers it as the source address, while B knows only the first."""


@pytest.fixture(scope="module")
def line() -> Iterator[Lab]:
    hosts: dict[str, HostTable] = {
        "A": {"peers": [], "setup": [*SETUP_A, f"ip addr add {PREFERRED}/64 dev to-B nodad"]},
        "B": {"peers": ["C"], "launch": ["[fd00:6783::a]"], "setup": SETUP_B},
        "C": {"peers": []},
    }
    text = lab_text(hosts, *consensus(3))
    with running_lab(text) as lab:
        wait_for_transport(lab, "fastdp")
        wait_for_transport(lab, "fastdp", "B", "C")
        yield lab


@pytest.mark.nightly("a further topology")
def test_frames_cross_ipv4_and_ipv6_underlay_hops(line: Lab) -> None:
    assert "fd00:6783::b" in connection_line(line, "A", "B")
    assert f"src {PREFERRED}" in line.run("A", "ip", "route", "get", "fd00:6783::b").stdout
    for location, host in (("A.a", "B"), ("B.b", "A"), ("A.a", "C"), ("C.c", "A")):
        target = address(line, host, host.lower())
        # Flush the neighbour cache, so that an ARP broadcast must get through too.
        line.run(location, "ip", "neigh", "flush", "all")
        eventually(
            lambda location=location, target=target: reaches(line, location, target),
            f"a path from {location} to {host}",
        )
        assert reaches(line, location, target, "-s", "10000")


@pytest.mark.nightly("a further variant")
def test_killed_relay_agent_loses_no_packets_on_an_ipv6_underlay(line: Lab) -> None:
    eventually(lambda: reaches(line, "A.a", address(line, "C", "c")), "a path through the relay")
    flow = Pings(str(line.namespace("A", "a").path), address(line, "C", "c"))
    flow.begin()
    pid = agent_process.running_pid(lab_kernel.directory(line.file.name, "B") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))
    line.launch("B")
    wait_for_transport(line, "fastdp")
    flow.end()
    assert flow.sent > 100
    assert flow.lost == 0


def test_packet_spoofed_from_the_placeholder_neighbour_address_is_dropped(line: Lab) -> None:
    def listen() -> socket.socket:
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        listener.bind(("", 999))
        listener.settimeout(1)
        return listener

    def send() -> None:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
            sock.bind(("to-B", 0))
            for source in (NOWHERE, line.address("C", "B")):
                sock.send(ethernet(BROADCAST_MAC, mac, IPV4, packet(source, line.address("B", "C")) + bytes(MARK_SIZE)))

    mac = json.loads(line.run("B", "ip", "-j", "link", "show", "to-C").stdout)[0]["address"]
    with run_in(str(line.namespace("B").path), listen) as listener:
        run_in(str(line.namespace("C").path), send)
        assert listener.recvfrom(99)[1][0] == line.address("C", "B"), "the spoofed packet must be dropped"


def test_bulk_tcp_transfer_arrives_complete_over_an_ipv6_underlay(line: Lab) -> None:
    for host in "BC":
        location = f"{host}.{host.lower()}"
        sink = line.start(location, "python3", "-c", SINK, str(BULK_PORT))
        eventually(lambda location=location: f":{BULK_PORT} " in line.run(location, "ss", "-ltnH").stdout, "the sink")
        source = line.start("A.a", "python3", "-c", SOURCE, address(line, host, host.lower()), str(BULK_PORT), "1")
        sent, received = int(output_of(source)), int(output_of(sink))
        assert sent == received
        assert received > 20 << 20


def test_sleeve_carries_large_packets_over_an_ipv6_path_with_a_low_mtu(line: Lab) -> None:
    target = address(line, "B", "b")
    for host, peer in ("AB", "BA"):
        line.run(host, "ip", "link", "set", f"to-{peer}", "gso_max_segs", "1")
    with (
        rule(line, "A", "udp dport 6784 drop", "ip6"),
        rule(line, "B", "udp dport 6783 meta length > 1280 drop", "ip6"),
    ):
        wait_for_transport(line, "sleeve")
        eventually(lambda: reaches(line, "A.a", target, "-s", "10000"), "a large packet")
        eventually(lambda: "mtu = 11" in ping(line, "A.a", target, "-s", "1300", "-M", "do"), "an ICMP too big error")


def test_password_enables_encryption_on_an_ipv6_underlay() -> None:
    a, b = HostTable(peers=[], setup=SETUP_A), HostTable(peers=[], launch=["fd00:6783::a"], setup=SETUP_B)
    kernel_can_encrypt = has_esp(4) and has_esp(6) and nftables_can_match_ipsec()
    with running_lab(pair("--password wfvAwt7sj", A=a, B=b)) as lab:
        wait_for_transport(lab, "fastdp" if kernel_can_encrypt else "sleeve")
        assert "encrypted=true" in connection_line(lab, "A", "B")
        assert reaches(lab, "A.a", address(lab, "B", "b"), "-s", "10000")


def test_tcp_stream_transport_is_used_if_ipv6_udp_is_blocked(line: Lab) -> None:
    with rule(line, "A", "meta l4proto udp drop", "ip6"), rule(line, "B", "meta l4proto udp drop", "ip6"):
        wait_for_transport(line, "stream")
        eventually(lambda: reaches(line, "A.a", address(line, "C", "c"), "-s", "10000"), "a large packet")
