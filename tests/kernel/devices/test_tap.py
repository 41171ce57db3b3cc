"""Tests the TAP device of the userspace transport, and the VXLAN probes that use it before hosts have short IDs."""

import os
import socket
import struct
import sys
from collections.abc import Iterator

import pytest

from core.kernel.objects import Done, Refused, Tap, Unchanged, Verb
from datapath.devices import tap
from datapath.sleeve import tap as sleeve_tap
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace, devices, endpoint, link_hosts
from tests.kernel.sleeve_world import PROBE_ETHERTYPE, SLEEVE_TAP, await_carrier, frame, open_tap, read, sniff, write
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
OUTER_SIZE = 14 + 20 + 8 + 8
"""The size of the outer Ethernet, IPv4, UDP and VXLAN headers."""
DONT_FRAGMENT = 0x4000
FLAGS = tap.IFF_TAP | tap.IFF_NO_PI | tap.IFF_VNET_HDR
ATTACH = f"""
import fcntl, os, struct
fd = os.open("{tap.DEVICE}", os.O_RDWR)
os.setgroups([])
os.setresgid(65534, 65534, 65534)
os.setresuid(65534, 65534, 65534)
fcntl.ioctl(fd, {tap.TUNSETIFF}, struct.pack("<16sH22x", b"{tap.NAME}", {FLAGS}))
"""
"""A script that attaches to the TAP device as an unprivileged user."""


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(9)
    yield created
    created.remove()


class Pair:
    """Two hosts with devices but no short IDs."""

    def __init__(self) -> None:
        self.near, self.far = Host(1), Host(2)
        self.near_address, self.far_address = link_hosts(self.near, self.far, 1)
        for host in (self.near, self.far):
            bridge, port, _ = devices(host.number)
            host.create(SLEEVE_TAP, bridge, port)
        self.near_tap, self.far_tap = open_tap(self.near), open_tap(self.far)
        for host, device in ((self.near, "to2"), (self.far, "to1")):
            await_carrier(host, device)
            await_carrier(host, tap.NAME)

    def remove(self) -> None:
        for fd in (self.near_tap, self.far_tap):
            os.close(fd)
        for host in (self.near, self.far):
            host.remove()


@pytest.fixture
def pair() -> Iterator[Pair]:
    created = Pair()
    yield created
    created.remove()


def probe(address: str, payload: bytes) -> bytes:
    """Return a VXLAN probe to a neighbour."""
    return frame(octets("02:00", address), octets("02:01", "0.0.0.0"), payload, PROBE_ETHERTYPE)


def octets(head: str, address: str) -> str:
    return f"{head}:{socket.inet_aton(address).hex(':')}"


def next_probe(fd: int, timeout_s: float = 1.0) -> bytes | None:
    """Return the next probe from the TAP device, skipping the kernel's own traffic."""
    while (received := read(fd, timeout_s)) is not None:
        if received[1][12:14] == PROBE_ETHERTYPE.to_bytes(2, "big"):
            return received[1]
    return None


def test_probe_arrives_on_the_remote_tap_with_its_senders_address(pair: Pair) -> None:
    full = os.urandom(MTU)
    for payload in (b"a probe", full):
        write(pair.near_tap, probe(pair.far_address, payload))
        received = next_probe(pair.far_tap)
        assert received is not None
        assert received[:14] == frame(
            octets("02:00", pair.far_address), octets("02:01", pair.near_address), b"", PROBE_ETHERTYPE
        )
        assert received[14 : 14 + len(payload)] == payload
        write(pair.far_tap, probe(pair.near_address, payload))
        assert next_probe(pair.near_tap) is not None
    assert next_probe(pair.near_tap, 0.1) is None


def test_probe_is_vxlan_with_vni_0_and_the_df_bit(pair: Pair) -> None:
    sniffer = sniff(pair.far, "to1", 0x0800)
    write(pair.near_tap, probe(pair.far_address, bytes(MTU)))
    data = sniffer.recv(2000)
    sniffer.close()
    assert len(data) == OUTER_SIZE + 14 + MTU
    assert struct.unpack_from("!H", data, 20)[0] == DONT_FRAGMENT
    target, _, checksum = struct.unpack_from("!HHH", data, 36)
    assert (target, checksum) == (PORT, 0)
    assert data[42:50] == b"\x08\0\0\0\0\0\0\0"


def test_probe_above_the_path_mtu_is_dropped_and_not_fragmented(pair: Pair) -> None:
    fits = 1300
    sniffer = sniff(pair.far, "to1", 0x0800)
    assert pair.near.sh("ip", "link", "set", "to2", "mtu", str(fits)).returncode == 0
    payload = fits - (OUTER_SIZE - 14) - 14
    for size in (payload + 1, MTU):
        write(pair.near_tap, probe(pair.far_address, bytes(size)))
    assert next_probe(pair.far_tap, 0.2) is None
    sniffer.settimeout(0.1)
    with pytest.raises(TimeoutError):
        sniffer.recv(2000)
    write(pair.near_tap, probe(pair.far_address, bytes(payload)))
    assert next_probe(pair.far_tap) is not None
    sniffer.close()


def test_a_container_cannot_send_probes(pair: Pair) -> None:
    container = Namespace()
    pair.near.containers.append(container)
    pair.near.create(devices(1)[2], *endpoint(container, 1, "10.32.0.1/12"))
    raw = probe(pair.far_address, b"forged")

    def emit() -> None:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
            sender.bind(("ethwe", 0))
            sender.send(raw)

    container.run(emit)
    assert next_probe(pair.far_tap, 0.3) is None
    write(pair.near_tap, raw)
    assert next_probe(pair.far_tap) is not None


def test_probe_to_a_host_without_a_tap_is_dropped_and_counted(pair: Pair) -> None:
    assert pair.far.execute(Verb.REMOVE, SLEEVE_TAP) == Done()
    write(pair.near_tap, probe(pair.far_address, b"hello"))
    sniffer = sniff(pair.far, "weave", PROBE_ETHERTYPE)
    sniffer.settimeout(0.2)
    with pytest.raises(TimeoutError):
        sniffer.recv(2000)
    sniffer.close()
    assert pair.far.run(pair.far.driver.drops)["no_tap"] == 1


def test_tap_is_created_changed_read_back_and_removed(host: Host) -> None:
    bridge, port, identity = devices(9)
    host.create(bridge, SLEEVE_TAP, port, identity)
    assert SLEEVE_TAP in host.observe()
    host.restart()
    assert SLEEVE_TAP in host.observe()
    wider = Tap(tap.NAME, 8900, 7000)
    host.create(wider)
    assert wider in host.observe()
    output = host.sh("ip", "-d", "link", "show", tap.NAME).stdout
    for attribute in ("mtu 8912", "type tap", "pi off", "vnet_hdr on", "persist on", "addrgenmode none"):
        assert attribute in output, output
    assert host.execute(Verb.REMOVE, wider) == Done()
    assert not any(isinstance(item, Tap) for item in host.observe())
    assert host.execute(Verb.REMOVE, wider) == Unchanged()


def test_misconfigured_tap_is_detected_and_repaired(host: Host) -> None:
    bridge, port, _ = devices(9)
    host.create(bridge, SLEEVE_TAP, port)
    for command in (
        ("ip", "link", "set", tap.NAME, "down"),
        ("ip", "link", "set", tap.NAME, "mtu", "1300"),
        ("ip", "link", "set", tap.NAME, "alias", "something else"),
        ("ip", "link", "set", tap.NAME, "master", "weave"),
        ("tc", "qdisc", "del", "dev", tap.NAME, "clsact"),
        ("ip", "link", "del", tap.NAME),
    ):
        assert SLEEVE_TAP in host.observe()
        assert host.sh(*command).returncode == 0
        assert SLEEVE_TAP not in host.observe(), command
        host.create(SLEEVE_TAP)
    assert SLEEVE_TAP in host.observe()


def test_tap_can_be_reconfigured_while_the_sleeve_holds_it_open(host: Host) -> None:
    host.create(SLEEVE_TAP)
    fd = open_tap(host)
    host.restart()
    host.create(Tap(tap.NAME, MTU, PORT))
    write(fd, bytes(20))
    assert host.run(host.driver.drops)["tags"] == 1
    os.close(fd)


def is_refused_to_others(host: Host) -> bool:
    """Return whether the kernel denies unprivileged users access to the TAP device."""
    result = host.sh(sys.executable, "-c", ATTACH)
    return result.returncode != 0 and "PermissionError" in result.stderr


def create_unowned_tap(host: Host) -> None:
    assert host.sh("ip", "tuntap", "add", tap.NAME, "mode", "tap", "vnet_hdr").returncode == 0


def test_only_root_can_attach_to_an_unused_tap(host: Host) -> None:
    host.create(SLEEVE_TAP)
    assert is_refused_to_others(host)


def test_driver_makes_root_the_owner_of_an_unowned_tap(host: Host) -> None:
    create_unowned_tap(host)
    host.create(SLEEVE_TAP)
    assert is_refused_to_others(host)


def test_sleeve_makes_root_the_owner_of_an_unowned_tap(host: Host) -> None:
    create_unowned_tap(host)
    os.close(host.run(lambda: sleeve_tap.open_tap(tap.NAME)))
    assert is_refused_to_others(host)


@pytest.mark.parametrize(
    "command",
    [
        ("ip", "link", "add", tap.NAME, "type", "veth", "peer", "name", "x"),
        ("ip", "tuntap", "add", tap.NAME, "mode", "tun"),
    ],
)
def test_non_tap_device_with_the_taps_name_is_left_alone(host: Host, command: tuple[str, ...]) -> None:
    assert host.sh(*command).returncode == 0
    for verb in (Verb.CREATE, Verb.REMOVE):
        assert isinstance(host.execute(verb, SLEEVE_TAP), Refused)
    host.run(host.driver.remove_all)
    assert host.sh("ip", "link", "show", tap.NAME).returncode == 0


def test_remove_all_deletes_the_tap(host: Host) -> None:
    host.create(*devices(9), SLEEVE_TAP)
    host.run(host.driver.remove_all)
    assert tap.NAME not in host.sh("ip", "link").stdout


def test_container_gso_size_is_limited_to_what_the_sleeve_accepts(host: Host) -> None:
    container = Namespace()
    host.containers.append(container)
    host.create(*devices(9), *endpoint(container, 9, "10.32.0.9/12"))
    assert "gso_max_size 59700" in container.sh("ip", "-d", "link", "show", "ethwe").stdout
