"""Tests transport selection between real hosts with blocked ports, MTU black holes, packet loss, NAT and relays."""

import itertools
import re
import time
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import (
    Capture,
    address,
    connection_line,
    lab_text,
    packets,
    pair,
    ping,
    reaches,
    rule,
    running_lab,
    transport,
)
from tests.support.labs import HostTable, consensus
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
PING_EVERY_S = 0.1
GAP_MAX_S = 4.0
"""The promise is three seconds; the margin is for busy test machines."""
NAT = (
    "nft add table ip nat; nft 'add chain ip nat out {{ type nat hook postrouting priority srcnat; }}'; "
    "nft add rule ip nat out oifname {0} masquerade random; "
    "nft add table ip wall; nft 'add chain ip wall through {{ type filter hook forward priority filter; }}'; "
    "nft add rule ip wall through ct state established,related accept; nft add rule ip wall through iifname {0} drop"
)
"""The NAT and firewall rules of a home router. The placeholder is its WAN interface."""


class Pings:
    """Pings continuously, and measures the longest gap between replies."""

    def __init__(self, lab: Lab, location: str, target: str) -> None:
        self._process = lab.start(location, "ping", "-n", "-D", "-i", str(PING_EVERY_S), target)

    def longest_gap_s(self) -> float:
        self._process.terminate()
        text = self._process.communicate(timeout=TIMEOUT_S)[0]
        stamps = [float(stamp) for stamp in re.findall(r"^\[([\d.]+)\].*icmp_seq", str(text), re.MULTILINE)]
        assert len(stamps) > 2, text
        return max(later - earlier for earlier, later in itertools.pairwise(stamps))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(pair()) as lab:
        eventually(lambda: transport(lab, "A", "B") == "fastdp", "the fast path")
        yield lab


def test_unencrypted_hosts_use_fastdp_by_default(lab: Lab) -> None:
    assert reaches(lab, "A.a", address(lab, "B", "b"))
    assert "unencrypted fastdp" in connection_line(lab, "B", "A")
    assert "mtu=1376" in connection_line(lab, "B", "A")


def test_traffic_falls_back_to_sleeve_while_vxlan_is_blocked_and_returns(lab: Lab) -> None:
    pings = Pings(lab, "A.a", address(lab, "B", "b"))
    time.sleep(1)
    with rule(lab, "B", "udp dport 6784 drop"):
        eventually(lambda: transport(lab, "A", "B") == "sleeve", "the sleeve")
        assert "(fastdp: " in connection_line(lab, "A", "B"), "the status must give the reason"
        # Probes of smaller sizes take a moment longer to time out.
        eventually(lambda: "UDP port 6784 blocked?" in connection_line(lab, "A", "B"), "the reason")
        time.sleep(1)
    eventually(lambda: transport(lab, "A", "B") == transport(lab, "B", "A") == "fastdp", "the return to fastdp")
    time.sleep(1)
    assert pings.longest_gap_s() < GAP_MAX_S


@pytest.mark.nightly("waits for the timeouts of real agents")
def test_large_packets_cross_an_mtu_black_hole_over_the_sleeve(lab: Lab) -> None:
    lab.run("A", "ip", "link", "set", "to-B", "gso_max_segs", "1")
    lab.run("B", "ip", "link", "set", "to-A", "gso_max_segs", "1")
    target = address(lab, "B", "b")
    with rule(lab, "B", "udp dport { 6783, 6784 } meta length > 700 drop"):
        eventually(lambda: transport(lab, "A", "B") == "sleeve", "the sleeve")
        eventually(lambda: "frames of 1390 bytes do not get through" in connection_line(lab, "A", "B"), "the reason")
        eventually(lambda: reaches(lab, "A.a", target, "-s", "10000"), "a large packet")
        eventually(lambda: "mtu = " in ping(lab, "A.a", target, "-s", "1300", "-M", "do"), "an ICMP too big error")
    eventually(lambda: transport(lab, "A", "B") == "fastdp", "the return to fastdp")
    assert reaches(lab, "A.a", target, "-s", "10000")


@pytest.mark.nightly("waits for the timeouts of real agents")
def test_transport_does_not_flap_at_30_percent_packet_loss(lab: Lab) -> None:
    with rule(lab, "B", "udp dport { 6783, 6784 } numgen random mod 10 < 3 drop"):
        seen: dict[str, None] = {}
        for _ in range(30):
            seen[transport(lab, "A", "B")] = None
            time.sleep(0.4)
    assert list(seen) == ["fastdp"]


@pytest.mark.nightly("waits for the timeouts of real agents")
def test_fastdp_can_be_disabled_by_option_or_environment_variable() -> None:
    with running_lab(pair(A={"launch": ["--no-fastdp"]})) as lab:
        eventually(lambda: transport(lab, "A", "B") == transport(lab, "B", "A") == "sleeve", "the sleeve")
        assert "(fastdp: disabled on this host)" in connection_line(lab, "A", "B")
        assert reaches(lab, "A.a", address(lab, "B", "b"), "-s", "5000")
        lab.run("A", "weave", "stop", timeout_s=TIMEOUT_S)
        command = lab.launch_command("A")
        without_option = [word for word in command if word != "--no-fastdp"]
        relaunch = lab.run("A", "env", "WEAVE_NO_FASTDP=1", "WEAVE_MTU=1200", *without_option, timeout_s=TIMEOUT_S)
        assert relaunch.returncode == 0, relaunch.stderr
        eventually(lambda: transport(lab, "A", "B") == "sleeve", "the sleeve")
        eventually(lambda: "mtu 1200" in lab.run("A", "ip", "link", "show", "weave").stdout, "the new MTU")


@pytest.mark.nightly("waits for the timeouts of real agents")
def test_jumbo_frames_pass_if_the_underlay_supports_them() -> None:
    jumbo = "ip link set to-{} mtu 9000"
    with running_lab(pair(A={"setup": [jumbo.format("B")]}, B={"setup": [jumbo.format("A")]})) as lab:
        eventually(lambda: transport(lab, "A", "B") == "fastdp", "the fast path")
        assert "mtu=8876" in connection_line(lab, "A", "B")
        assert reaches(lab, "A.a", address(lab, "B", "b"), "-s", "8800", "-M", "do")


def nat_text(launch: str = "") -> str:
    """Two hosts behind NAT routers, and one that both can dial: A – NA – C – NB – B."""
    router = HostTable(launch=False, setup=["sysctl -qw net.ipv4.ip_forward=1", NAT.format("to-C")])
    hosts: dict[str, HostTable] = {
        "A": {"peers": [], "launch": ["198.18.0.6"], "setup": ["ip route add default via 198.18.0.2"]},
        "NA": router,
        "C": {"peers": []},
        "NB": router,
        "B": {"peers": [], "launch": ["198.18.0.9"], "setup": ["ip route add default via 198.18.0.13"]},
    }
    return lab_text(hosts, *consensus(3), *launch.split())


@pytest.mark.parametrize(
    "launch", [pytest.param("", marks=pytest.mark.nightly("a variant without encryption")), "--password wfvAwt7sj"]
)
def test_hosts_behind_nat_communicate_through_a_public_relay(launch: str) -> None:
    with running_lab(nat_text(launch)) as lab:
        eventually(lambda: transport(lab, "A", "C") == transport(lab, "C", "B") == "sleeve", "the sleeve")
        for location, target in (("A.a", "C"), ("C.c", "B"), ("A.a", "B"), ("B.b", "A")):
            eventually(
                lambda location=location, target=target: reaches(lab, location, address(lab, target, target.lower())),
                f"a path from {location} to {target}",
            )
        # Taking the link down flushes the masquerade mappings, so A's packets now come from new ports.
        lab.cut("NA", "C")
        lab.heal("NA", "C")
        eventually(lambda: reaches(lab, "A.a", address(lab, "B", "b")), "a path through the new NAT mappings")


@pytest.mark.nightly("a further role of a relay")
def test_relay_without_ipam_forwards_between_fastdp_and_sleeve() -> None:
    allocating = HostTable(launch=consensus(2))
    text = lab_text({"A": allocating, "B": {"launch": ["--ipalloc-range="]}, "C": allocating}, populated="AC")
    with running_lab(text) as lab, rule(lab, "C", "udp dport 6784 drop"):
        eventually(lambda: transport(lab, "B", "C") == "sleeve", "the sleeve")
        assert transport(lab, "A", "B") == "fastdp"
        target = address(lab, "C", "c")
        eventually(lambda: reaches(lab, "A.a", target), "a path over fastdp and sleeve hops")
        assert reaches(lab, "A.a", target, "-s", "6000")


def test_password_encrypts_traffic_on_the_wire_and_no_vxlan_is_sent(lab: Lab) -> None:
    pattern = "77656176656e6574"
    plain = Capture(lab, "A", "to-B")
    assert reaches(lab, "A.a", address(lab, "B", "b"), "-p", pattern)
    pcap = plain.end()
    assert bytes.fromhex(pattern * 3) in pcap, "without a password, the payload is sent in plaintext"
    assert packets(pcap, "udp port 6784") >= 6
    with running_lab(pair("--password wfvAwt7sj")) as encrypted:
        eventually(lambda: transport(encrypted, "A", "B") == "sleeve", "the sleeve")
        assert "encrypted=true" in connection_line(encrypted, "A", "B")
        assert "no ESP in this kernel" in connection_line(encrypted, "A", "B")
        target = address(encrypted, "B", "b")
        assert reaches(encrypted, "A.a", target)
        capture = Capture(encrypted, "A", "to-B")
        encrypted.run("A", "weave", "connect", "198.18.0.2", timeout_s=TIMEOUT_S)
        assert reaches(encrypted, "A.a", target, "-p", pattern)
        pcap = capture.end()
        assert packets(pcap, "udp port 6783") >= 6
        assert packets(pcap, "udp port 6784") == 0
        assert bytes.fromhex(pattern * 3) not in pcap


def test_trusted_subnets_disable_data_encryption_only_if_both_sides_agree() -> None:
    options = "--password wfvAwt7sj --trusted-subnets 198.18.0.0/15"
    with running_lab(pair(options)) as lab:
        eventually(lambda: transport(lab, "A", "B") == "fastdp", "the fast path")
        assert "unencrypted fastdp" in connection_line(lab, "A", "B")
        assert reaches(lab, "A.a", address(lab, "B", "b"))
    one_sided = pair("--password wfvAwt7sj", A={"launch": ["--trusted-subnets", "198.18.0.0/15"]})
    with running_lab(one_sided) as lab:
        eventually(lambda: transport(lab, "A", "B") == transport(lab, "B", "A") == "sleeve", "the sleeve")
        assert "encrypted=true" in connection_line(lab, "A", "B"), "trust on one side must not disable encryption"
