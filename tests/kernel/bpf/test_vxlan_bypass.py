"""Tests which VXLAN packets the eBPF programs handle directly, and which must go through the VXLAN device."""

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from core.kernel.objects import OverlayFirewall, Tap, Verb
from datapath.bpf import tc_filters
from datapath.netlink import changes
from tests.kernel.bpf.bulk_traffic import SEGMENTATION, send_bulk, set_features
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace, line_of_three, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.system, NEEDS_PRIVILEGES]
OVERLAY = f"vxlan-{PORT}"
HEADERS = 28
"""The size of the IPv4 and ICMP headers in bytes."""
INNER = 50
"""The offset of the inner packet, after the IPv4, UDP, VXLAN and Ethernet headers."""
PINGS = 40
ETH_P_ALL = 3
"""`ETH_P_ALL`: such a socket captures packets before any eBPF program redirects them."""


@pytest.fixture(scope="module")
def line() -> Iterator[tuple[Host, Host, Host]]:
    """Hosts A–B–C, which bypass the VXLAN device for all neighbours."""
    hosts = line_of_three(is_mixed=False)
    for host in hosts:
        host.create(Tap("weave-sleeve", MTU, PORT - 1))
        for container in host.containers:
            sh("ip", "-n", container.name, "addr", "add", f"fd00::{host.number}/64", "dev", "ethwe", "nodad")
    for host in hosts:
        host.observe()
    # Populate the MAC tables and the neighbour caches of all containers and hosts.
    for target in ("10.32.0.2", "10.32.0.3", "fd00::2", "fd00::3"):
        assert reaches(hosts[0].containers[0], target)
    yield hosts
    for host in hosts:
        host.remove()


def reaches(source: Namespace, target: str, *options: str) -> bool:
    output = source.sh("ping", "-i0.01", "-W1", "-q", "-c", str(PINGS), *options, target).stdout
    return " 0% packet loss" in output and "duplicates" not in output


def packets(host: Host, *directions: str) -> int:
    """Return how many packets the VXLAN device has carried."""
    (link,) = json.loads(host.sh("ip", "-j", "-s", "link", "show", OVERLAY).stdout)
    return sum(link["stats64"][direction]["packets"] for direction in directions or ("tx", "rx"))


def received_bytes(host: Host) -> int:
    """Return how many bytes the VXLAN device has received."""
    (link,) = json.loads(host.sh("ip", "-j", "-s", "link", "show", OVERLAY).stdout)
    return link["stats64"]["rx"]["bytes"]


def set_offloads(host: Host, device: str, *, has_tso: bool, has_gro: bool) -> None:
    """Enable or disable TCP segmentation offload (`has_tso`) and GRO (`has_gro`) on a device."""
    set_features(host, device, *SEGMENTATION, is_on=has_tso)
    set_features(host, device, "rx-gro", is_on=has_gro)


@contextmanager
def assert_bypass(*hosts: Host, expected: bool = True) -> Iterator[None]:
    """Assert that traffic other than ARP and the like bypasses each VXLAN device, or uses it if not `expected`."""
    before = [packets(host) for host in hosts]
    yield
    carried = [packets(host) - count for host, count in zip(hosts, before, strict=True)]
    assert all((count < PINGS / 2) == expected for count in carried), carried


@pytest.mark.parametrize("target", ["10.32.0.2", "10.32.0.3", "fd00::2", "fd00::3"])
def test_small_packets_bypass_the_vxlan_device_over_one_and_two_hops(
    line: tuple[Host, Host, Host], target: str
) -> None:
    with assert_bypass(*line):
        assert reaches(line[0].containers[0], target)


def test_full_mtu_and_fragmented_packets_bypass_the_vxlan_device(line: tuple[Host, Host, Host]) -> None:
    with assert_bypass(*line):
        assert reaches(line[0].containers[0], "10.32.0.3", "-Mdo", "-s", str(MTU - HEADERS))
        assert reaches(line[0].containers[0], "10.32.0.3", "-s", "4000")


def on_the_wire(a: Host, b: Host, *options: str) -> bytes:
    """Return the outer headers of a ping from A to B, with the IP ID, checksum and source port zeroed."""
    with b.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))) as sniffer:
        sniffer.settimeout(5)
        sniffer.bind(("to1", ETH_P_ALL))
        a.containers[0].sh("ping", "-c1", "-s16", *options, "10.32.0.2" if "-4" in options else "fd00::2")
        while True:
            packet = bytearray(sniffer.recv(2000))
            kind = packet[INNER + (20 if "-4" in options else 40)] if len(packet) > INNER + 40 else 0
            if packet[9] == socket.IPPROTO_UDP and kind == (8 if "-4" in options else 128):
                packet[4:6] = packet[10:12] = packet[20:22] = bytes(2)
                return bytes(packet[:INNER])


def test_flows_that_bypass_the_vxlan_device_share_few_source_ports(line: tuple[Host, Host, Host]) -> None:
    a, b, _ = line
    ports = set()
    with b.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))) as sniffer:
        sniffer.settimeout(5)
        sniffer.bind(("to1", ETH_P_ALL))
        with assert_bypass(a), a.containers[0].run(lambda: socket.socket(type=socket.SOCK_DGRAM)) as sender:
            for port in range(1000, 1400):
                sender.sendto(b"flow", ("10.32.0.2", port))
                while not (
                    (packet := sniffer.recv(2000)).endswith(b"flow") and packet[INNER + 9] == socket.IPPROTO_UDP
                ):
                    pass
                ports.add(packet[20:22])
    assert 16 <= len(ports) <= 32


@pytest.mark.parametrize("family", ["-4", "-6"])
@pytest.mark.parametrize("options", [("-Mdo",), ("-Mdont",), ("-Q2",), ("-Q3",), ("-Q184",)])
def test_ebpf_encapsulation_writes_the_same_headers_as_the_vxlan_device(
    line: tuple[Host, Host, Host], options: tuple[str, ...], family: str
) -> None:
    a, b, _ = line
    ours = on_the_wire(a, b, family, *options)
    a.run(lambda: a.driver._programs.direct.remove("198.18.1.2"))
    try:
        assert on_the_wire(a, b, family, *options) == ours
    finally:
        a.observe()


@pytest.mark.parametrize("target", ["10.32.0.3", "fd00::3"])
@pytest.mark.parametrize(
    ("has_tso", "has_gro"),
    [(True, False), (False, True), (False, False)],
    ids=["tso", "gro", "no offloads"],
)
def test_tcp_bypasses_the_vxlan_device_unless_the_receiver_needs_its_gro(
    line: tuple[Host, Host, Host], has_tso: bool, has_gro: bool, target: str
) -> None:
    a, b, c = line
    devices = ((a, "to2"), (b, "to1"), (b, "to3"), (c, "to2"))
    for host, device in devices:
        set_offloads(host, device, has_tso=has_tso, has_gro=has_gro)
    try:
        before, relayed = received_bytes(c), packets(b, "tx")
        with assert_bypass(*((a, c) if has_tso else (a,) if has_gro else (a, b))):
            size = send_bulk(a.containers[0], c.containers[0], target)
        assert packets(b, "tx") - relayed < PINGS / 2, "the relay needs the device only to receive"
        # GRO coalesces only packets that arrive together, so with it a few may still use the device.
        share = (received_bytes(c) - before) / size
        assert (share < 0.25) == (has_tso or has_gro), share
    finally:
        for host, device in devices:
            set_offloads(host, device, has_tso=True, has_gro=False)


def test_tcp_to_a_forwarding_container_uses_the_vxlan_device(line: tuple[Host, Host, Host]) -> None:
    """Only the VXLAN device can decapsulate GRO packets so that the container can forward them."""
    a, b, _ = line
    router, nested = b.containers[0], Namespace()
    try:
        command = f"link add nested netns {router.name} type veth peer eth0 netns {nested.name}"
        sh("ip", *command.split())
        for namespace, device, address in ((router, "nested", "198.18.9.1"), (nested, "eth0", "198.18.9.2")):
            sh("ip", "-n", namespace.name, "addr", "add", f"{address}/30", "dev", device)
            sh("ip", "-n", namespace.name, "link", "set", device, "up")
        sh("ip", "-n", nested.name, "route", "add", "default", "via", "198.18.9.1")
        sh("ip", "-n", a.containers[0].name, "route", "add", "198.18.9.0/30", "via", "10.32.0.2")
        assert not router.sh("sysctl", "-qw", "net.ipv4.ip_forward=1").returncode
        with assert_bypass(b, expected=False):
            send_bulk(a.containers[0], nested, "198.18.9.2")
    finally:
        nested.remove()
        a.containers[0].sh("ip", "route", "del", "198.18.9.0/30")


def test_lower_mtu_beyond_the_relay_is_reported_to_the_sender(line: tuple[Host, Host, Host]) -> None:
    """The MTU of the link beyond the next hop shrinks, and the drivers are not notified."""
    sender = line[0].containers[0]
    for host, device in ((line[1], "to3"), (line[2], "to2")):
        sh("ip", "-n", host.name, "link", "set", device, "mtu", "1300")
    try:
        output = sender.sh("ping", "-c3", "-i0.2", "-W1", "-Mdo", "-s", str(MTU - HEADERS), "10.32.0.3").stdout
        assert "mtu=1250" in output or "mtu = 1250" in output, output
        assert reaches(sender, "10.32.0.3", "-Mdo", "-s", str(1250 - HEADERS))
    finally:
        for host, device in ((line[1], "to3"), (line[2], "to2")):
            sh("ip", "-n", host.name, "link", "set", device, "mtu", "1500")
        sender.sh("ip", "route", "flush", "cache")


def test_packets_use_the_vxlan_device_until_a_changed_route_is_reread(line: tuple[Host, Host, Host]) -> None:
    """The new route works equally well, but the agent has not read it yet."""
    a, b, _ = line
    sh("ip", "link", "add", "new2", "netns", a.name, "type", "veth", "peer", "name", "new1", "netns", b.name)
    for host, device, address in ((a, "new2", "198.18.9.1"), (b, "new1", "198.18.9.2")):
        sh("ip", "-n", host.name, "addr", "add", f"{address}/30", "dev", device)
        sh("ip", "-n", host.name, "link", "set", device, "up")
    sh("ip", "-n", a.name, "route", "add", "198.18.1.2/32", "via", "198.18.9.2", "src", "198.18.1.1")
    try:
        assert reaches(a.containers[0], "10.32.0.2")
        with assert_bypass(a, expected=False):
            assert reaches(a.containers[0], "10.32.0.2")
        a.observe()
        before = packets(a, "tx")
        assert reaches(a.containers[0], "10.32.0.2")
        assert packets(a, "tx") - before < PINGS / 2
    finally:
        sh("ip", "-n", a.name, "link", "del", "new2")
        a.observe()


SNAT_TABLE = "table ip t { chain c { type nat hook postrouting priority 100; udp dport 6784 snat to 198.18.1.77; }; }"
ENDPOINTS = "src 192.0.2.1 dst 192.0.2.2"
POLICY = f"ip xfrm policy add {ENDPOINTS} dir out tmpl {ENDPOINTS} proto esp mode tunnel"


@pytest.mark.parametrize(
    ("setup", "undo"),
    [
        (f"nft '{SNAT_TABLE}'", "nft delete table ip t"),
        (POLICY, "ip xfrm policy flush"),
    ],
    ids=["another source", "IPsec"],
)
def test_packets_use_the_vxlan_device_if_snat_or_ipsec_may_apply(
    line: tuple[Host, Host, Host], setup: str, undo: str
) -> None:
    a, b, _ = line
    assert not a.sh("sh", "-c", setup).returncode
    a.observe()
    try:
        with assert_bypass(a, expected=False):
            a.containers[0].sh("ping", "-i0.01", "-W1", "-q", "-c", str(PINGS), "10.32.0.2")
    finally:
        a.sh("sh", "-c", undo)
        a.observe()
    with assert_bypass(a, b):
        assert reaches(a.containers[0], "10.32.0.2")


def test_third_party_tc_filter_disables_the_vxlan_device_bypass(line: tuple[Host, Host, Host]) -> None:
    a, b, _ = line
    program_fd = b.driver._programs.fds["to_container"]
    index = b.run(lambda: socket.if_nametoindex("to1"))
    b.run(lambda: changes.ensure_clsact(index))
    b.run(lambda: changes.replace_bpf_filter(index, tc_filters.INGRESS, 7, 7, "of others", program_fd))
    b.observe()
    try:
        with assert_bypass(b, expected=False):
            assert reaches(a.containers[0], "10.32.0.2")
    finally:
        sh("tc", "-n", b.name, "qdisc", "del", "dev", "to1", "clsact")
        b.observe()


def test_receive_bypass_stops_with_the_agent_and_resumes_after_restart(line: tuple[Host, Host, Host]) -> None:
    a, b, _ = line
    b.stop()
    try:
        with assert_bypass(b, expected=False):
            assert reaches(a.containers[0], "10.32.0.2")
    finally:
        b.restart()
        b.observe()
    with assert_bypass(a, b):
        assert reaches(a.containers[0], "10.32.0.2")


def test_vxlan_device_bypass_does_not_evade_the_overlay_firewall(line: tuple[Host, Host, Host]) -> None:
    """This test runs last, because a host that has had a password never re-enables the bypass."""
    a, b, _ = line
    b.create(OverlayFirewall(PORT))
    assert not reaches(a.containers[0], "10.32.0.2")
    b.execute(Verb.REMOVE, OverlayFirewall(PORT))
    with assert_bypass(b, expected=False):
        assert reaches(a.containers[0], "10.32.0.2")
