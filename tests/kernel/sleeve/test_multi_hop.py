"""Tests multi-hop forwarding over any mix of VXLAN and the sleeve (the userspace transport), which is stubbed here."""

import json
import random
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from core.kernel.objects import FASTDP, SLEEVE, BroadcastTree, NextHop, Verb
from core.types import ShortId
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace
from tests.kernel.sleeve_world import (
    B_C,
    BROADCAST_MAC,
    C_B,
    ETHERTYPE,
    VNET_HEADER,
    SleeveLine,
    Tagged,
    frame,
    parse,
    read,
    sniff,
    too_big,
    write,
)
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
PROBE = str(Path(__file__).parents[2] / "support" / "probe.py")
UNKNOWN_MAC = "02:00:00:00:77:01"
MACS = {number: f"02:00:00:00:02:{number:02x}" for number in (1, 2, 3)}
"""The containers' MAC addresses."""
BULK_SIZE = 8_000_000
NEEDS_CHECKSUM, GSO_TCPV4 = 1, 1
"""A flag and a GSO type of the virtio-net header."""
ETH_P_ALL, SOL_PACKET, PACKET_AUXDATA, VLAN_VALID = 3, 263, 8, 0x10
OUTER_TTL_AT = 22


@pytest.fixture(scope="module")
def shared_line() -> Iterator[SleeveLine]:
    line = SleeveLine()
    yield line
    line.remove()


@pytest.fixture
def line(shared_line: SleeveLine) -> SleeveLine:
    shared_line.route()
    shared_line.stub.size_max = 0
    return shared_line


def ping(source: Namespace, address: str, *options: str) -> str:
    return source.sh("ping", "-c3", "-i0.2", "-W1", "-q", *options, address).stdout


def drops(host: Host) -> dict[str, int]:
    return host.run(host.driver.drops)


def mac_entry(host: Host, mac: str) -> tuple[int | None, int] | None:
    return host.run(lambda: host.driver._programs.macs()).get(mac)


def count_received(listener: socket.socket, payload: bytes, *, timeout_s: float = 1.0) -> int:
    """Count the received frames that contain a payload, until no more arrive."""
    count = 0
    listener.settimeout(timeout_s)
    while True:
        try:
            data, address = listener.recvfrom(70_000)
        except TimeoutError:
            return count
        if payload in data and address[2] != socket.PACKET_OUTGOING:
            count += 1
            listener.settimeout(0.05)


@contextmanager
def only_drops(host: Host, **reasons: int) -> Iterator[None]:
    """Assert that the block causes exactly these drops."""
    before = drops(host)
    yield
    after = drops(host)
    assert {why: after[why] - before[why] for why in after if after[why] != before[why]} == reasons


# Frames that must be delivered.


@pytest.mark.parametrize("options", [(), ("-Mdo", "-s", str(MTU - 28)), ("-s", "6000")], ids=["small", "full", "large"])
def test_every_container_reaches_every_other(line: SleeveLine, options: tuple[str, ...]) -> None:
    for one, source in enumerate(line.containers, 1):
        for other in (1, 2, 3):
            if one != other:
                output = ping(source, f"10.32.0.{other}", *options)
                assert "3 received" in output, f"{one} to {other}: {output}"
                assert "duplicates" not in output


@pytest.mark.parametrize("address", ["255.255.255.255", "224.1.2.3"])
def test_a_broadcast_arrives_exactly_once_everywhere(line: SleeveLine, address: str) -> None:
    processes = [
        subprocess.Popen(
            ("nsenter", f"--net={c.path}", sys.executable, PROBE, "listen", "224.1.2.3", "5301", "ethwe"),
            stdout=subprocess.PIPE,
            text=True,
        )
        for c in line.containers
    ]
    for listener in processes:
        assert listener.stdout is not None
        assert listener.stdout.readline() == "ready\n"
    for sender in line.containers:
        assert sender.sh(sys.executable, PROBE, "say", address, "5301", "ethwe", sender.name).returncode == 0
    time.sleep(0.3)
    for container, listener in zip(line.containers, processes, strict=True):
        listener.terminate()
        counts = json.loads(listener.communicate(timeout=10)[0])
        for sender in line.containers:
            if sender is not container:
                assert counts.get(sender.name) == 1, f"{container.name} received {counts}"


@pytest.mark.parametrize(("source", "target"), [(1, 3), (3, 1), (2, 3), (3, 2)])
def test_gso_super_frames_cross_the_tap_unsegmented(line: SleeveLine, source: int, target: int) -> None:
    bulk = random.Random(source).randbytes(BULK_SIZE)
    line.stub.largest.clear()
    assert stream(line.containers[source - 1], line.containers[target - 1], f"10.32.0.{target}", bulk) == bulk
    sender = max(source, 2)
    assert line.stub.largest[sender] > 10 * MTU, line.stub.largest


def stream(source: Namespace, target: Namespace, address: str, bulk: bytes) -> bytes:
    """Send data over TCP, and return what arrives."""

    def listen() -> socket.socket:
        sock = socket.create_server(("0.0.0.0", 0))
        sock.settimeout(5)
        return sock

    def make() -> socket.socket:
        sock = socket.socket()
        sock.settimeout(10)
        return sock

    received = bytearray()
    with target.run(listen) as server, source.run(make) as sender:
        sender.connect((address, server.getsockname()[1]))
        receiver, _ = server.accept()
        receiver.settimeout(10)

        def send_all() -> None:
            sender.sendall(bulk)
            sender.shutdown(socket.SHUT_WR)

        thread = threading.Thread(target=send_all)
        thread.start()
        with receiver:
            while chunk := receiver.recv(1 << 20):
                received += chunk
        thread.join()
    return bytes(received)


@pytest.mark.parametrize(("source", "target"), [(1, 3), (3, 1), (2, 3)])
@pytest.mark.parametrize("group", [False, True])
def test_containers_own_vlan_tag_is_preserved(line: SleeveLine, source: int, target: int, group: bool) -> None:
    receiver = line.containers[target - 1]
    ping(line.containers[source - 1], f"10.32.0.{target}")
    listener = sniff(receiver, "ethwe", ETH_P_ALL)
    listener.setsockopt(SOL_PACKET, PACKET_AUXDATA, 1)
    payload = b"tagged" + ETHERTYPE.to_bytes(2, "big") + bytes(50)
    raw = frame(BROADCAST_MAC if group else MACS[target], MACS[source], b"\x00\x05" + payload[6:8] + payload, 0x88A8)
    line.containers[source - 1].run(lambda: send_frame("ethwe", raw))
    while True:
        data, auxiliary, _, _ = listener.recvmsg(2000, 200)
        if payload in data:
            break
    listener.close()
    status, _, _, _, _, tci, tpid = struct.unpack("<IIIHHHH", auxiliary[0][2])
    assert status & VLAN_VALID
    assert (tci, tpid) == (5, 0x88A8)
    assert data == raw[:12] + raw[16:]


def test_each_sleeve_child_gets_one_broadcast_copy_with_its_own_tags(line: SleeveLine) -> None:
    near, far = line.b, line.taps[2]
    one, three, four, five = (ShortId(number) for number in (1, 3, 4, 5))
    children = ((one, line.a_b), (four, "198.18.9.4"), (five, "198.18.9.5"))
    near.create(BroadcastTree(three, C_B, children, three, (four, five)))
    tcp = tcp_super_frame()
    offload = VNET_HEADER.pack(NEEDS_CHECKSUM, GSO_TCPV4, 66, 1000, 26 + 20, 16)
    listener = sniff(line.containers[0], "ethwe", 0x0800)
    line.stub.stop()
    try:
        write(far, Tagged(3, 3, 0, 9, tcp).pack(), offload)
        copies = [read(far), read(far)]
        assert read(far, 0.1) is None
        assert count_received(listener, tcp[-500:]) == 1, "one copy must arrive over VXLAN"
    finally:
        line.stub.start()
        listener.close()
    for copy, via in zip(copies, (four, five), strict=True):
        assert copy is not None
        header, data = copy
        assert parse(data) == Tagged(via, 3, 0, 8, tcp)
        flags, kind, _, gso_size, checksum_start, checksum_offset = VNET_HEADER.unpack(header)
        assert (flags, kind, gso_size) == (NEEDS_CHECKSUM, GSO_TCPV4, 1000)
        assert (checksum_start, checksum_offset) == (26 + 20, 16)


def tcp_super_frame() -> bytes:
    """Return a broadcast TCP super-frame that GSO splits into ten segments."""
    payload = random.Random(5).randbytes(10_000)
    ip = struct.pack("!BBHHHBBHII", 0x45, 0, 40 + len(payload), 1, 0x4000, 64, 6, 0, 0x0A200003, 0x0A200001)
    total = sum(struct.unpack("!10H", ip))
    ip = ip[:10] + struct.pack("!H", ~((total & 0xFFFF) + (total >> 16)) & 0xFFFF) + ip[12:]
    tcp = struct.pack("!HHIIBBHHH", 9, 9, 1, 1, 0x50, 0x10, 1000, 0, 0)
    return frame(BROADCAST_MAC, MACS[3], ip + tcp + payload, 0x0800)


@pytest.mark.parametrize("count", [16, 17, 40, 256])
@pytest.mark.parametrize("is_own", [False, True])
def test_broadcast_reaches_every_child_of_a_tree_with_up_to_256_children(
    line: SleeveLine, count: int, is_own: bool
) -> None:
    near, tap = line.b, line.taps[2]
    others = [ShortId(number) for number in range(10, 9 + count)]
    children = [(number, "198.18.9.9") for number in others]
    children.insert(count * 2 // 3, (ShortId(1), line.a_b))
    source = ShortId(2 if is_own else 3)
    parent = (None, None) if is_own else (C_B, ShortId(3))
    near.create(BroadcastTree(source, parent[0], tuple(children), parent[1], tuple(others)))
    raw = frame(BROADCAST_MAC, MACS[source], random.Random(count).randbytes(500))
    listeners = [sniff(container, "ethwe", ETHERTYPE) for container in line.containers[:2]]
    line.stub.stop()
    try:
        if is_own:
            line.containers[1].run(lambda: send_frame("ethwe", raw))
        else:
            write(tap, Tagged(3, 3, 0, 9, raw).pack())
        copies = [read(tap) for _ in others]
        assert read(tap, 0.1) is None
        assert [count_received(listener, raw[14:]) for listener in listeners] == [1, 0 if is_own else 1]
    finally:
        line.stub.start()
        for listener in listeners:
            listener.close()
    ttl, steps = (63, 12) if is_own else (8, 0)
    assert [copy and parse(copy[1]) for copy in copies] == [Tagged(via, source, 0, ttl, raw, steps) for via in others]


@pytest.mark.parametrize(
    ("arriving", "leaving"),
    [((63, 12), (62, 12)), ((49, 1), (48, 1)), ((48, 1), (63, 0)), ((63, 0), (62, 0))],
    ids=["255", "65", "64", "63, as from an older agent"],
)
def test_relay_lowers_a_ttl_of_any_size_by_one_between_tags(
    line: SleeveLine, arriving: tuple[int, int], leaving: tuple[int, int]
) -> None:
    one, raw = ShortId(1), frame(MACS[1], MACS[3], b"counted")
    line.b.create(NextHop(one, one, line.a_b, PORT, SLEEVE))
    line.stub.strays.clear()
    write(line.taps[2], Tagged(3, 3, 1, arriving[0], raw, arriving[1]).pack())
    eventually_equal(
        lambda: [parse(data[VNET_HEADER.size :]) for data in line.stub.strays if b"counted" in data],
        [Tagged(1, 3, 1, leaving[0], raw, leaving[1])],
    )


def test_routers_after_a_sleeve_hop_have_the_whole_ttl(line: SleeveLine) -> None:
    with sniff(line.a, "to2", ETH_P_ALL) as listener:
        listener.settimeout(5)
        line.containers[2].run(lambda: send_frame("ethwe", frame(MACS[1], MACS[3], b"far away")))
        while b"far away" not in (outer := listener.recv(2000)):
            pass
    assert outer[OUTER_TTL_AT] == 254


def test_next_hop_can_switch_between_fastdp_and_sleeve(line: SleeveLine) -> None:
    one, two, three = ShortId(1), ShortId(2), ShortId(3)
    line.b.create(NextHop(one, one, line.a_b, PORT, SLEEVE))
    line.stub.strays.clear()
    line.containers[1].sh("ping", "-c1", "-W0.2", "10.32.0.1")
    tagged = [
        parsed for stray in line.stub.strays if (parsed := parse(stray[VNET_HEADER.size :])) and parsed.via == one
    ]
    assert tagged, "the ping did not reach the TAP device"
    assert {(parsed.source, parsed.target, parsed.ttl) for parsed in tagged} == {(2, 1, 63)}
    line.b.create(NextHop(one, one, line.a_b, PORT, FASTDP))
    assert "3 received" in ping(line.containers[1], "10.32.0.1")
    # Broadcasts that still arrive over the other transport are accepted, but only from the parent.
    line.a.create(BroadcastTree(two, line.b_a, (), two))
    listener = sniff(line.containers[0], "ethwe")
    with only_drops(line.a, parent=1):
        write(line.taps[1], Tagged(two, two, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"from the parent")).pack())
        write(line.taps[1], Tagged(three, two, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"from another")).pack())
    assert count_received(listener, b"from the parent") == 1
    listener.close()


# Frames that must be dropped.


def test_broadcast_from_a_neighbour_other_than_the_parent_is_dropped(line: SleeveLine) -> None:
    listener = sniff(line.containers[1], "ethwe")
    with only_drops(line.b, parent=1):
        write(line.taps[2], Tagged(3, 1, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"wrong parent")).pack())
    with only_drops(line.b, no_tree=1):
        write(line.taps[2], Tagged(3, 99, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"no tree")).pack())
    assert count_received(listener, b"wrong parent", timeout_s=0.1) == 0
    assert mac_entry(line.b, UNKNOWN_MAC) is None
    with only_drops(line.b):
        write(line.taps[2], Tagged(3, 3, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"right parent")).pack())
    assert count_received(listener, b"right parent") == 1
    assert mac_entry(line.b, UNKNOWN_MAC) == (3, 0)
    listener.close()


def test_frame_with_an_expired_ttl_is_not_relayed(line: SleeveLine) -> None:
    listener = sniff(line.containers[0], "ethwe")
    for ttl in (0, 1):
        with only_drops(line.b, ttl=1):
            write(line.taps[2], Tagged(3, 3, 1, ttl, frame(MACS[1], MACS[3], b"tired")).pack())
        with only_drops(line.b):
            write(line.taps[2], Tagged(3, 3, 0, ttl, frame(BROADCAST_MAC, MACS[3], b"tired")).pack())
    assert count_received(listener, b"tired", timeout_s=0.2) == 0
    with only_drops(line.b):
        write(line.taps[2], Tagged(3, 3, 1, 2, frame(MACS[1], MACS[3], b"fresh")).pack())
    assert count_received(listener, b"fresh") == 1
    listener.close()


def test_looping_and_unroutable_frames_are_dropped(line: SleeveLine) -> None:
    with only_drops(line.b, loop=3):
        write(line.taps[2], Tagged(3, 2, 0, 9, frame(BROADCAST_MAC, UNKNOWN_MAC, b"our own")).pack())
        write(line.taps[2], Tagged(3, 2, 1, 9, frame(MACS[1], UNKNOWN_MAC, b"our own")).pack())
        write(line.taps[2], Tagged(3, 1, 3, 9, frame(MACS[3], MACS[1], b"back to C")).pack())
    with only_drops(line.b, no_hop=1):
        write(line.taps[2], Tagged(3, 3, 77, 9, frame(MACS[1], UNKNOWN_MAC, b"to nobody")).pack())


def test_frames_for_the_sleeve_are_dropped_and_counted_without_a_tap(line: SleeveLine) -> None:
    tap_index = line.b.run(lambda: line.b.driver._programs.tap())
    line.b.run(lambda: line.b.driver._programs.set_tap(None))
    before = drops(line.b)["no_tap"]
    try:
        listener = sniff(line.b, "weave")
        line.containers[1].run(lambda: send_frame("ethwe", frame(MACS[3], MACS[2], b"no way")))
        # Containers send occasional ARP requests, so there may be more drops.
        assert drops(line.b)["no_tap"] > before
        before = drops(line.b)["no_tap"]
        line.containers[1].run(lambda: send_frame("ethwe", frame(BROADCAST_MAC, MACS[2], b"no way")))
        assert count_received(listener, b"no way") == 1
        assert drops(line.b)["no_tap"] > before
        listener.close()
    finally:
        line.b.run(lambda: line.b.driver._programs.set_tap(tap_index))


def send_frame(device: str, raw: bytes) -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.bind((device, 0))
        sender.send(raw)


# ICMP "fragmentation needed".


def test_icmp_too_big_from_the_sleeve_reaches_the_sender(line: SleeveLine) -> None:
    line.stub.size_max = 1000
    for source, target in ((1, 3), (3, 1), (2, 3)):
        container = line.containers[source - 1]
        container.sh("ip", "route", "flush", "cache")
        output = container.sh("ping", "-c2", "-i0.2", "-W1", "-Mdo", "-s1200", f"10.32.0.{target}").stdout
        assert "mtu = 1000" in output or "mtu=1000" in output, f"{source} to {target}: {output}"
        assert "3 received" in ping(container, f"10.32.0.{target}", "-s", "900")


def test_icmp_too_big_from_the_kernel_returns_through_the_sleeve(line: SleeveLine) -> None:
    mtu, overhead = 1300, 50
    for container in line.containers:
        container.sh("ip", "route", "flush", "cache")
    assert line.b.sh("ip", "link", "set", "to1", "mtu", str(mtu)).returncode == 0
    try:
        output = line.containers[2].sh("ping", "-c2", "-i0.2", "-W1", "-Mdo", "-s1300", "10.32.0.1").stdout
    finally:
        line.b.sh("ip", "link", "set", "to1", "mtu", "1500")
    assert f"mtu = {mtu - overhead}" in output or f"mtu={mtu - overhead}" in output, output


def test_icmp_too_big_skips_the_loop_check_and_mac_learning(line: SleeveLine) -> None:
    for container in line.containers:
        ping(container, "10.32.0.2")
        container.sh("ip", "route", "flush", "cache")
    before = mac_entry(line.b, MACS[1])
    entry = mac_entry(line.b, MACS[2])
    assert entry is not None
    outer = entry[1]
    original = frame(MACS[1], MACS[2], ipv4_datagram("10.32.0.2", "10.32.0.1"), 0x0800)
    for source in (2, 3, 2):
        listener = sniff(line.containers[1], "ethwe", 0x0800)
        icmp_error = too_big(original, 1200)
        with only_drops(line.b):
            write(line.taps[2], Tagged(3, source, 2, 63, icmp_error).pack())
        assert count_received(listener, icmp_error[14:]) == 1, source
        listener.close()
        assert mac_entry(line.b, MACS[1]) == before == (1, 0)
        # Repeat with the container's MAC address unknown.
        line.b.run(lambda: line.b.driver._programs.forget_interface(outer))
    with only_drops(line.b, loop=1):
        write(line.taps[2], Tagged(3, 2, 2, 63, original).pack())


def ipv4_datagram(source: str, target: str) -> bytes:
    return struct.pack(
        "!BBHHHBBH4s4s", 0x45, 0, 28, 0, 0x4000, 64, 17, 0, socket.inet_aton(source), socket.inet_aton(target)
    ) + struct.pack("!HHHH", 9, 9, 8, 0)


def test_neighbours_that_share_an_underlay_address_are_distinguished(line: SleeveLine) -> None:
    """Behind one NAT, B sees A and C at one address. It must still relay A's VXLAN frames to C over the sleeve."""
    line.b.create(NextHop(ShortId(3), ShortId(3), line.a_b, PORT, SLEEVE))
    assert "3 received" in ping(line.containers[0], "10.32.0.3")


def test_sleeve_next_hop_and_broadcast_tree_can_be_removed(line: SleeveLine) -> None:
    hop = NextHop(ShortId(3), ShortId(3), C_B, PORT, SLEEVE)
    tree = BroadcastTree(ShortId(3), None, ((ShortId(2), B_C),), None, (ShortId(2),))
    assert hop in line.b.observe()
    assert tree in line.c.observe()
    line.b.execute(Verb.REMOVE, hop)
    line.c.execute(Verb.REMOVE, tree)
    assert hop not in line.b.observe()
    assert tree not in line.c.observe()


# Malformed input.


def test_fuzzed_frames_on_the_tap_do_not_break_forwarding(line: SleeveLine) -> None:
    rng = random.Random(4)
    tap = line.taps[2]
    before = drops(line.b)
    valid = Tagged(3, 3, 2, 9, frame(MACS[2], UNKNOWN_MAC, ipv4_datagram("10.32.0.3", "10.32.0.2"), 0x0800)).pack()
    untagged = 0
    for iteration in range(100_000):
        draw = iteration % 4
        if draw == 0:
            data = rng.randbytes(rng.randrange(14, 200))
            untagged += data[12:14] != b"\x88\xb5"
        elif draw == 1:
            data = valid[: rng.randrange(14, len(valid) + 1)]
        elif draw == 2:
            tcis = (rng.getrandbits(16) for _ in range(3))
            data = valid[:12] + b"".join(struct.pack("!HH", 0x88A8, tci) for tci in tcis) + valid[24:]
        else:
            offset = rng.randrange(len(valid))
            data = valid[:offset] + bytes((rng.getrandbits(8),)) + valid[offset + 1 :]
        write(tap, data)
    after = drops(line.b)
    assert after["tags"] - before["tags"] >= untagged > 20_000
    assert after["no_tree"] + after["no_hop"] + after["parent"] + after["loop"] > 10_000
    for end in (1, 2, 3):
        for other in (1, 2, 3):
            if end != other:
                line.containers[end - 1].sh("ip", "neigh", "flush", "all")
                assert "3 received" in ping(line.containers[end - 1], f"10.32.0.{other}")


def test_malformed_offload_header_is_rejected_or_harmless(line: SleeveLine) -> None:
    rng = random.Random(7)
    valid = Tagged(3, 3, 0, 9, tcp_super_frame()).pack()
    refused = 0
    for _ in range(2_000):
        try:
            write(line.taps[2], valid[: rng.randrange(14, len(valid) + 1)], rng.randbytes(10))
        except OSError:
            refused += 1
    assert refused
    assert "3 received" in ping(line.containers[2], "10.32.0.1")


def test_frame_with_missing_or_invalid_tags_is_dropped(line: SleeveLine) -> None:
    raw = frame(MACS[2], UNKNOWN_MAC, b"nobody", ETHERTYPE)
    with only_drops(line.b, tags=3):
        write(line.taps[2], Tagged(0, 3, 2, 9, raw).pack())
        write(line.taps[2], Tagged(3, 0, 2, 9, raw).pack())
        write(line.taps[2], raw)
    valid = Tagged(3, 3, 2, 9, raw).pack()
    with only_drops(line.b, tags=3):
        for offset in (12, 16, 20):
            write(line.taps[2], valid[:offset] + b"\x81\x00" + valid[offset + 2 :])
