"""Finds out with packets what containers reach of the host A, which has no firewall, and of the LAN behind it."""

import contextlib
import json
import socket
import struct
import threading
from collections.abc import Iterator

from datapath.devices.gratuitous_arp import checksum
from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support.labs import NO_AGENT, lab_file
from tests.support.waiting import eventually

PORT = 8099
BROADCAST_MAC, ALL_HOSTS_MAC, LLDP_MAC = "ff:ff:ff:ff:ff:ff", "01:00:5e:00:00:01", "01:80:c2:00:00:0e"
LAN_IPV6 = "fd00:8::1"
GATEWAY_IPV6 = "fe80::99"
"""Stands for the bridge's MAC address in the container's routes."""
LOCAL, REMOTE = "A.a1", "B.b1"

IPV4 = {"broadcast", "multicast", "from 0.0.0.0", "LAN address"}
IPV6 = {"all nodes", "IPv6 LAN address"}
THROUGH = {"through the host"}
"""The names of the probes."""


def lab_text(name: str, *, launch: tuple[str, ...] | None) -> str:
    """Return the lab file. A forwards packets, as Docker makes it do, and has the kernel's default `rp_filter`."""
    settings = ("net.ipv4.ip_forward=1", "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.default.rp_filter=0")
    setup = [f"sysctl -qw {' '.join(settings)}", f"ip addr add {LAN_IPV6}/128 dev lo"]
    hosts = {"A": {"peers": ["B"], "setup": setup}, "B": {"peers": ["A"]}, "lan": NO_AGENT}
    containers = {"containers" if launch is None else "attached": (LOCAL, REMOTE)}
    return lab_file(name, hosts, launch=launch, links=("AB", ("A", "lan")), **containers)


def reached_from(world: World, container: str) -> set[str]:
    """Return the names of the probes that a program on A, or on the machine behind it, receives from a container."""
    other = world.address(REMOTE if container == LOCAL else LOCAL)
    with (
        listener(world, "A", socket.AF_INET) as ipv4,
        listener(world, "A", socket.AF_INET6) as ipv6,
        listener(world, "lan", socket.AF_INET) as on_lan,
    ):
        send_ipv4(world, container)
        send_ipv6(world, container)
        # The probes take the same path as this, so they have arrived before its reply.
        eventually(lambda: world.try_to(container, "ping", "-c2", "-i0.1", "-W1", other).returncode == 0)
        return received(ipv4) | received(ipv6) | received(on_lan)


def hears_host(world: World, container: str) -> bool:
    """Return whether a container receives the IPv6 multicast that a program on A sends through the bridge."""
    other = world.address(REMOTE if container == LOCAL else LOCAL)
    with listener(world, container, socket.AF_INET6) as sock, ipv6_sender(world, "A", "weave") as sender:
        # Without a link-local address, the bridge cannot send.
        with contextlib.suppress(OSError):
            sender.sendto(b"announcement", ("ff02::1", PORT))
        eventually(lambda: world.try_to(container, "ping", "-c2", "-i0.1", "-W1", other).returncode == 0)
        return bool(received(sock))


def bridge(world: World) -> dict:
    """Return what `ip address` shows for the bridge of A."""
    return json.loads(world.run("A", "ip", "-j", "address", "show", "weave"))[0]


def global_addresses(world: World) -> list[str]:
    return [address["local"] for address in bridge(world)["addr_info"] if address["scope"] == "global"]


def link_local_addresses(world: World) -> list[str]:
    return [address["local"] for address in bridge(world)["addr_info"] if address["scope"] == "link"]


def has_multicast_flag(world: World) -> bool:
    return "MULTICAST" in bridge(world)["flags"]


def listener(world: World, location: str, family: int, port: int = PORT) -> socket.socket:
    """Return a UDP socket that listens on all addresses of a family."""
    sock = run_in(world.path(location), lambda: socket.socket(family, socket.SOCK_DGRAM))
    if family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    sock.bind(("", port))
    sock.setblocking(False)
    return sock


def received(sock: socket.socket) -> set[str]:
    names = set()
    with contextlib.suppress(BlockingIOError):
        while True:
            names.add(sock.recv(100).decode())
    return names


def send_ipv4(world: World, container: str) -> None:
    own, host_mac = world.address(container), bridge(world)["address"]
    lan_address = world.lab.address("A", "lan")
    probes = {
        "broadcast": (BROADCAST_MAC, own, "255.255.255.255"),
        "multicast": (ALL_HOSTS_MAC, own, "224.0.0.1"),
        "from 0.0.0.0": (BROADCAST_MAC, "0.0.0.0", "255.255.255.255"),
        "LAN address": (host_mac, own, lan_address),
        "through the host": (host_mac, own, world.lab.address("lan", "A")),
        "to the bridge port": (LLDP_MAC, own, lan_address),
    }
    with run_in(world.path(container), lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)) as sock:
        sock.bind(("ethwe", 0))
        for name, (mac, source, destination) in probes.items():
            to = ("ethwe", 0x0800, 0, 0, bytes.fromhex(mac.replace(":", "")))
            sock.sendto(datagram(source, destination, name.encode()), to)


def send_tagged_ipv6(world: World, container: str, tags: int) -> None:
    """Send a datagram to all nodes, inside VLAN tags with the ID 0, which the receiver's stack ignores."""
    ends, payload = b"".join(socket.inet_pton(socket.AF_INET6, it) for it in ("fe80::7", "ff02::1")), b"tagged"
    size = 8 + len(payload)
    udp = struct.pack("!HHH", PORT, PORT, size)
    udp += struct.pack("!H", checksum(ends + struct.pack("!II", size, socket.IPPROTO_UDP) + udp + payload))
    packet = struct.pack("!IHBB", 6 << 28, size, socket.IPPROTO_UDP, 1) + ends + udp + payload
    with run_in(world.path(container), lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as sock:
        sock.bind(("ethwe", 0))
        macs = bytes.fromhex("333300000001") + sock.getsockname()[4]
        sock.send(macs + bytes.fromhex("81000000" * tags + "86dd") + packet)


def datagram(source: str, destination: str, payload: bytes) -> bytes:
    udp = struct.pack("!HHHH", PORT, PORT, 8 + len(payload), 0) + payload
    ends = socket.inet_aton(source) + socket.inet_aton(destination)
    head = struct.pack("!BBHIBB", 0x45, 0, 20 + len(udp), 0, 64, socket.IPPROTO_UDP)
    return head + struct.pack("!H", checksum(head + bytes(2) + ends)) + ends + udp


def send_ipv6(world: World, container: str) -> None:
    host_mac = bridge(world)["address"]
    world.run(container, "ip", "neighbour", "replace", GATEWAY_IPV6, "lladdr", host_mac, "dev", "ethwe")
    world.run(container, "ip", "route", "replace", LAN_IPV6, "via", GATEWAY_IPV6, "dev", "ethwe")
    eventually(lambda: "fe80" in world.run(container, "ip", "-6", "address", "show", "ethwe", "-tentative"))
    with ipv6_sender(world, container, "ethwe") as sock:
        sock.sendto(b"all nodes", ("ff02::1", PORT))
        sock.sendto(b"IPv6 LAN address", (LAN_IPV6, PORT))


@contextlib.contextmanager
def announcing(world: World, container: str, port: int) -> Iterator[None]:
    """Send a datagram from a container to all IPv6 nodes every millisecond, to find even a brief opening."""
    done = threading.Event()

    def repeat(sock: socket.socket) -> None:
        while not done.wait(0.001):
            sock.sendto(b"all nodes", ("ff02::1", port))

    with ipv6_sender(world, container, "ethwe") as sock:
        thread = threading.Thread(target=repeat, args=(sock,))
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()


@contextlib.contextmanager
def ipv6_sender(world: World, location: str, device: str) -> Iterator[socket.socket]:
    with run_in(world.path(location), lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
        yield sock
