"""Tests the eBPF and VXLAN datapath on the running kernel by sending real frames."""

import ipaddress
import json
import re
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.kernel.objects import (
    Bridge,
    ContainerLinkUp,
    ContainerVeth,
    DirectedArp,
    Op,
    Refused,
    Verb,
    VxlanPort,
)
from core.kernel.plan import creation_order
from datapath.driver import KernelDriver
from tests.kernel.datapath_world import (
    MTU,
    PORT,
    Host,
    Namespace,
    devices,
    endpoint,
    line_of_three,
    link_hosts,
    pair,
    sh,
)
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
PROBE = str(Path(__file__).parents[2] / "support" / "probe.py")


@pytest.fixture(scope="module")
def line() -> Iterator[tuple[Host, Host, Host]]:
    hosts = line_of_three()
    yield hosts
    for host in hosts:
        host.remove()


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(9)
    yield created
    created.remove()


def ping(source: Namespace, address: str, *options: str) -> str:
    return source.sh("ping", "-c3", "-i0.2", "-W1", "-q", *options, address).stdout


def test_every_container_reaches_every_other(line: tuple[Host, Host, Host]) -> None:
    for source in line:
        for target in line:
            if source is not target:
                output = ping(source.containers[0], f"10.32.0.{target.number}")
                assert "3 received" in output, f"{source.number} to {target.number}: {output}"
                assert "duplicates" not in output


def test_active_destinations_include_local_traffic_but_not_relayed_traffic(line: tuple[Host, Host, Host]) -> None:
    ping(line[0].containers[0], "10.32.0.3")
    for host in line:
        # Otherwise the containers would occasionally probe their neighbour cache entries.
        host.containers[0].sh("ip", "neigh", "flush", "all")
    for host in line:
        host.driver.take_active_destinations()
    ping(line[0].containers[0], "10.32.0.3")
    assert [host.driver.take_active_destinations() for host in line] == [(3,), (), (1,)]


@pytest.mark.parametrize("from_host", [False, True], ids=["a container", "the host"])
def test_unicast_arp_and_ndp_probes_do_not_request_a_direct_path(line: tuple[Host, ...], from_host: bool) -> None:
    """Linux sends such a probe five seconds after a single ping."""
    ping(line[0].containers[0], "10.32.0.3")
    target, source = bytes.fromhex("020000000203"), bytes.fromhex("020000007701")
    arp = bytes.fromhex("0806 0001 0800 0604 0001") + source + bytes((10, 32, 0, 1, *bytes(6), 10, 32, 0, 99))
    addresses = b"".join(ipaddress.ip_address(f"fe80::{number}").packed for number in (1, 3))
    solicitation = bytes.fromhex("86dd 60000000 0018 3a ff") + addresses + bytes((135, *bytes(7))) + addresses[16:]
    namespace, device = (line[0], "weave") if from_host else (line[0].containers[0], "ethwe")
    line[0].containers[0].sh("ip", "neigh", "flush", "all")
    active = []
    with namespace.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as sender:
        for content in (arp, solicitation, b"\x88\xb5" + bytes(46)):
            line[0].driver.take_active_destinations()
            sender.sendto(target + source + content, (device, int.from_bytes(content[:2])))
            active.append(line[0].driver.take_active_destinations())
    assert active == [(), (), (3,)]


def test_directed_arp_avoids_flooding_and_finds_a_silently_moved_address(
    line: tuple[Host, Host, Host],
) -> None:
    requester, bystander, holder = (host.containers[0] for host in line)
    wanted = "10.32.0.77"

    def requests_at_bystander() -> int:
        with bystander.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x0806))) as sniffer:
            requester.sh("ip", "neigh", "flush", "all")
            assert requester.sh("ping", "-c1", "-W5", wanted).returncode == 0
            count = 0
            while select.select([sniffer], [], [], 0)[0]:
                count += sniffer.recv(64)[24:28] == socket.inet_aton(wanted)
            return count

    holder.sh("ip", "addr", "add", f"{wanted}/12", "dev", "ethwe")
    line[0].execute(Verb.CREATE, DirectedArp())
    try:
        assert DirectedArp() in line[0].observe()
        assert [requests_at_bystander() for _ in range(3)] == [1, 0, 0]
        holder.sh("ip", "addr", "del", f"{wanted}/12", "dev", "ethwe")
        bystander.sh("ip", "addr", "add", f"{wanted}/12", "dev", "ethwe")
        assert requests_at_bystander() == 1
    finally:
        line[0].execute(Verb.REMOVE, DirectedArp())
        for container in (bystander, holder):
            container.sh("ip", "addr", "del", f"{wanted}/12", "dev", "ethwe")
        requester.sh("ip", "neigh", "flush", "all")


def test_full_mtu_frame_crosses_two_hops_unfragmented(line: tuple[Host, Host, Host]) -> None:
    overhead = 28
    output = ping(line[0].containers[0], "10.32.0.3", "-Mdo", "-s", str(MTU - overhead))
    assert "3 received" in output, output


@pytest.mark.parametrize(
    ("sender", "host", "device", "header_size"), [(0, 0, "to2", 50), (0, 1, "to3", 70), (2, 2, "to2", 70)]
)
def test_packet_above_the_underlay_mtu_gets_icmp_fragmentation_needed(
    line: tuple[Host, Host, Host], sender: int, host: int, device: str, header_size: int
) -> None:
    """This includes a low-MTU link at a relay, and an IPv6 link, whose headers are larger."""
    container, target = line[sender].containers[0], f"10.32.0.{3 - sender}"
    sh("ip", "-n", line[host].name, "link", "set", device, "mtu", "1400")
    try:
        output = container.sh("ping", "-c2", "-i0.1", "-W1", "-M", "do", "-s", "1348", target).stdout
    finally:
        sh("ip", "-n", line[host].name, "link", "set", device, "mtu", "1500")
        container.sh("ip", "route", "flush", "cache")
    assert f"(mtu = {1400 - header_size})" in output


@pytest.mark.parametrize("address", ["255.255.255.255", "224.1.2.3"])
def test_a_broadcast_arrives_exactly_once_everywhere(line: tuple[Host, Host, Host], address: str) -> None:
    containers = [host.containers[0] for host in line]
    processes = [
        subprocess.Popen(
            ("nsenter", f"--net={c.path}", sys.executable, PROBE, "listen", "224.1.2.3", "5301", "ethwe"),
            stdout=subprocess.PIPE,
            text=True,
        )
        for c in containers
    ]
    for process in processes:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
    for sender in containers:
        result = sender.sh(sys.executable, PROBE, "say", address, "5301", "ethwe", sender.name)
        assert result.returncode == 0, result.stderr
    time.sleep(0.3)
    for listener, process in zip(containers, processes, strict=True):
        process.terminate()
        counts = json.loads(process.communicate(timeout=10)[0])
        for sender in containers:
            if sender is not listener:
                assert counts.get(sender.name) == 1, f"{listener.name} received {counts}"


def test_restarted_driver_adopts_kernel_state_and_loses_no_frames(line: tuple[Host, Host, Host]) -> None:
    before = line[1].observe()
    stream = subprocess.Popen(
        ("nsenter", f"--net={line[0].containers[0].path}", "ping", "-q", "-i0.005", "-W1", "10.32.0.3"),
        stdout=subprocess.PIPE,
        text=True,
    )
    line[1].restart()
    assert line[1].observe() == before
    for item in before:
        line[1].execute(Verb.CREATE, item)
    stream.send_signal(signal.SIGINT)
    output, _ = stream.communicate(timeout=30)
    sent, received = map(int, re.findall(r"(\d+) (?:packets transmitted|received)", output))
    assert received >= sent - 1 > 0, f"only the last reply may be in flight: {output}"


def test_created_kernel_objects_are_read_back_unchanged(host: Host) -> None:
    container = Namespace()
    host.containers.append(container)
    wanted = (*devices(9), *endpoint(container, 9, "10.32.0.9/12"))
    host.create(*wanted)
    assert sorted(host.observe(), key=creation_order) == sorted(wanted, key=creation_order)


def test_container_is_unreachable_while_its_interface_is_down(line: tuple[Host, Host, Host]) -> None:
    container = line[2].containers[0]
    up = ContainerLinkUp(container.name, "ethwe", container.path)
    assert line[2].execute(Verb.REMOVE, up) is not None
    assert "3 received" not in ping(line[0].containers[0], "10.32.0.3")
    line[2].create(*[item for item in endpoint(container, 3, "10.32.0.3/12") if item.stage == up.stage])
    assert "3 received" in ping(line[0].containers[0], "10.32.0.3")


def test_remove_all_deletes_the_bridge_vxlan_device_and_veths(host: Host) -> None:
    container = Namespace()
    host.containers.append(container)
    host.create(*devices(9), *endpoint(container, 9, "10.32.0.9/12"))
    host.run(host.driver.remove_all)
    assert not any(isinstance(item, Bridge | VxlanPort | ContainerVeth) for item in host.observe())
    names = host.sh("ip", "-brief", "link").stdout
    assert "weave" not in names
    assert "vxlan" not in names
    assert "vethwepl" not in names


def test_driver_refuses_to_change_or_remove_a_foreign_veth(host: Host) -> None:
    host.create(devices(9)[0])
    assert host.sh("ip", "link", "add", "vethwepl0000009", "type", "veth", "peer", "name", "y").returncode == 0
    assert host.sh("ip", "link", "set", "vethwepl0000009", "alias", "somebody else").returncode == 0
    item = ContainerVeth("c", "ethwe", "vethwepl0000009", host.path, "02:00:00:00:02:01", MTU)
    for verb in (Verb.CREATE, Verb.REMOVE):
        result = host.run(lambda verb=verb: KernelDriver().execute(Op(verb, item)))  # type: ignore[misc]  # bound now
        assert isinstance(result, Refused), verb
    assert "somebody else" in host.sh("ip", "link", "show", "vethwepl0000009").stdout


def test_vxlan_from_a_non_neighbour_is_dropped_and_counted() -> None:
    a, b, (near_b, _) = pair()
    non_neighbour = Host(3)
    try:
        near, _ = link_hosts(a, non_neighbour, 2)
        container = a.containers[0]
        sniffer = container.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x88B5)))
        sniffer.bind(("ethwe", 0))
        sniffer.settimeout(1)
        frame = b"\x02\0\0\0\x02\x01\x02\0\0\0\x02\x02" + b"\x88\xb5" + bytes(46)

        def send_vxlan(host: Host, address: str, *, source: int, target: int) -> None:
            vni = (source | target << 12).to_bytes(3, "big")
            with host.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
                sock.sendto(b"\x08\0\0\0" + vni + b"\0" + frame, (address, PORT))

        before = a.run(a.driver.drops)
        for to in (1, 2, 0):
            send_vxlan(non_neighbour, near, source=2, target=to)
        with pytest.raises(TimeoutError):
            sniffer.recv(2_000)
        after = a.run(a.driver.drops)
        assert {why: after[why] - before[why] for why in after if after[why] != before[why]} == {
            "stranger": 2,
            "parent": 1,
        }
        assert a.run(a.driver._programs.macs)["02:00:00:00:02:02"][0] != 3
        send_vxlan(b, near_b, source=2, target=1)
        assert sniffer.recv(2_000) == frame, "a neighbour's frame must be delivered"
        a.restart()
        a.create(*devices(1))
        send_vxlan(b, near_b, source=2, target=1)
        assert sniffer.recv(2_000) == frame, "it must also be delivered after a restart"
        sniffer.close()
    finally:
        for host in (a, b, non_neighbour):
            host.remove()


def test_attached_container_is_announced_by_gratuitous_arp(line: tuple[Host, Host, Host]) -> None:
    host, container, number = line[0], Namespace(), 77
    host.containers.append(container)
    listener = line[2].containers[0].run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806)))
    with listener:
        listener.settimeout(5)
        host.create(*endpoint(container, number, "10.32.0.77/12"))
        mac, ip = bytes((2, 0, 0, 0, 2, number)), bytes((10, 32, 0, 77))
        while (frame := listener.recv(2048))[28:32] != ip:
            pass
    assert frame[:6] == b"\xff" * 6
    assert frame[22:28] == mac, "the sender MAC must be the container's"
    assert frame[38:42] == ip, "the sender and target IPs must be equal"


def test_attached_container_is_announced_by_ipv6_neighbour_advertisement(line: tuple[Host, Host, Host]) -> None:
    host, container, number = line[0], Namespace(), 78
    host.containers.append(container)
    listener = line[2].containers[0].run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x86DD)))
    with listener:
        listener.settimeout(5)
        host.create(*endpoint(container, number, "fd00:10:32::78/64")[:3])
        target = ipaddress.IPv6Address("fd00:10:32::78").packed
        while (frame := listener.recv(2048))[54:55] != b"\x88" or frame[62:78] != target:
            pass
    assert frame[:6] == bytes((0x33, 0x33, 0, 0, 0, 1)), "to all nodes"
    assert frame[-6:] == bytes((2, 0, 0, 0, 2, number)), "the target link-layer address must be the container's"
