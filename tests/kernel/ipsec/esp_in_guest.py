"""Runs two hosts with ESP-encrypted VXLAN inside a guest kernel that supports ESP: `esp_in_guest.py DIRECTORY`.

It writes its observations to DIRECTORY/seen.json, which `test_esp.py` checks. If the kernel's nftables cannot run the
overlay firewall (User-Mode Linux has no IPv4 tables), the firewall is stubbed out and only IPsec policies block
plaintext.
"""

import json
import os
import re
import select
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

from core.kernel.objects import EspAssociation, EspCipher, EspPolicy, KernelObject, OverlayFirewall, PlaintextPeer, Verb
from core.kernel.plan import plan
from datapath.checks import kernel_features
from datapath.firewall import overlay_firewall
from datapath.firewall.nftables_cache import NftablesCache
from datapath.ipsec.error_counters import esp_errors
from tests.kernel.datapath_world import PORT, Host, ipv6_underlay, pair
from tests.kernel.ipsec.wire import SO_RCVBUFFORCE, Frame, Sniffer, inject
from tests.support.feature_probes import nftables_can_match_ipsec

SESSION, SECRET = "0123456789abcdef", bytes(range(32))
MARKER = b"nobody but the other end may read this"
SO_NO_CHECK = 11
TARGET = ("10.32.0.2", 7000)
SECURITY_TYPES = (OverlayFirewall, PlaintextPeer, EspPolicy, EspAssociation)
STREAM_S = 2.0
ROTATIONS = 10
REKEY_BYTES = 2_000
"""The volume after which the key is rotated: about twenty packets of the test load."""
REKEY_TIMEOUT_S = 20
ARRIVAL_TIMEOUT_S = 3.0
PACE_S = 0.01
IN_FLIGHT_S = 0.15
OVERTAKING = 4_000


class FirewallStub:
    """A stub of the overlay firewall that tracks its sets for each host's thread, but filters nothing."""

    def __init__(self) -> None:
        self._sets: dict[int, dict[str, dict[str, bool]]] = {}
        for name in ("observe", "ensure", "allow", "disallow", "remove"):
            setattr(overlay_firewall, name, getattr(self, name))

    def observe(self, _: NftablesCache | None = None) -> overlay_firewall.Observed | None:
        sets = self._sets.get(threading.get_ident())
        if sets is None:
            return None
        trusted, sealed = (tuple(sorted(sets[name])) for name in (overlay_firewall.TRUSTED, overlay_firewall.SEALED))
        return overlay_firewall.Observed(PORT, True, trusted, sealed, {})

    def ensure(self, port: int, _trusted: tuple[str, ...] = ()) -> None:
        self._sets.setdefault(threading.get_ident(), {overlay_firewall.TRUSTED: {}, overlay_firewall.SEALED: {}})

    def allow(self, name: str, address: str) -> None:
        self._sets[threading.get_ident()][name][address] = True

    def disallow(self, name: str, address: str) -> bool:
        return self._sets[threading.get_ident()][name].pop(address, False)

    def remove(self) -> bool:
        return self._sets.pop(threading.get_ident(), None) is not None


class World:
    """Two hosts, A and B, with helpers that send and capture traffic between them."""

    def __init__(self) -> None:
        self.a, self.b, (self.address_a, self.address_b) = pair()
        self.hosts = ((self.a, self.address_b), (self.b, self.address_a))
        for host, _ in self.hosts:
            host.secrets[SESSION] = SECRET
        inner = self.b.containers[0]
        self.receive_sock = inner.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self.receive_sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 22)
        self.receive_sock.bind(TARGET)
        self.receive_sock.settimeout(0.5)
        self.send_sock = self.a.containers[0].run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        # An offloaded checksum would be incomplete in the captured frame, which is replayed later.
        self.send_sock.setsockopt(socket.SOL_SOCKET, SO_NO_CHECK, 1)

    def arrives(self, text: bytes = MARKER) -> bool:
        """Send a datagram from container to container, and return whether it arrived."""
        self.send_sock.sendto(text, TARGET)
        select.select([self.receive_sock], [], [], ARRIVAL_TIMEOUT_S)
        return text in self.received()

    def received(self) -> list[bytes]:
        """Return the datagrams that arrive before a receive times out."""
        datagrams = []
        try:
            while True:
                datagrams.append(self.receive_sock.recv(2048))
        except TimeoutError:
            return datagrams

    def sniffed(self) -> tuple[Sniffer, bool]:
        """Send the marker while capturing on A's link, and return the capture and whether the marker arrived."""
        sniffer = Sniffer(self.a, "to2")
        arrived = self.arrives()
        return sniffer.stop(), arrived

    def arrives_injected(self, *frames: bytes) -> bool:
        inject(self.a, "to2", *frames)
        return MARKER in self.received()

    def reconcile(self, host: Host, *desired: KernelObject) -> list[str]:
        """Reconcile only the firewall and IPsec objects, and return the operations with their results."""
        observed = [item for item in host.observe() if isinstance(item, SECURITY_TYPES)]
        operations = []
        for op in plan(desired, observed, may_remove=True):
            result = host.execute(op.verb, op.object)
            operations.append(f"{op.verb.value} {op.object.key[0]}: {type(result).__name__}")
        return operations

    def throughput(self) -> float:
        """Return megabits per second of one TCP stream between the containers."""
        server = self.b.containers[0].run(lambda: socket.create_server(("10.32.0.2", 0)))
        client = self.a.containers[0].run(lambda: socket.create_connection(server.getsockname()))
        peer, _ = server.accept()
        stop = time.monotonic() + STREAM_S
        total = 0

        def send() -> None:
            block = bytes(1 << 16)
            while time.monotonic() < stop:
                client.sendall(block)
            client.close()

        sender = threading.Thread(target=send)
        start = time.monotonic()
        sender.start()
        while data := peer.recv(1 << 18):
            total += len(data)
        sender.join()
        peer.close()
        server.close()
        return total * 8 / (time.monotonic() - start) / 1e6


def association(address: str, *, inbound: bool, epoch: int, from_dialler: bool) -> EspAssociation:
    """Return the association of an epoch. Every rotation also changes the cipher."""
    cipher = EspCipher.CHACHA20_POLY1305 if epoch % 2 else EspCipher.AES_GCM
    spi = spi_of(epoch, from_dialler)
    return EspAssociation(address, inbound, spi, PORT, SESSION, epoch, from_dialler, cipher=cipher)


def spi_of(epoch: int, from_dialler: bool) -> int:
    return 0x1000 + 2 * epoch + from_dialler


def objects_for_epoch(world: World, host: Host, epoch: int) -> tuple[KernelObject, ...]:
    """Return a host's firewall and IPsec objects for a key epoch. A is the dialler."""
    address = dict(world.hosts)[host]
    is_dialler = host is world.a
    return (
        OverlayFirewall(PORT),
        association(address, inbound=True, epoch=epoch, from_dialler=not is_dialler),
        association(address, inbound=False, epoch=epoch, from_dialler=is_dialler),
        EspPolicy(address, PORT, spi_of(epoch, is_dialler)),
    )


def rotate(world: World, epoch: int) -> list[str]:
    """Rotate to the next epoch: both hosts accept the new key, then send with it, then delete the old one."""
    operations: list[str] = []
    for phase in range(3):
        for host, _ in world.hosts:
            old, new = objects_for_epoch(world, host, epoch), objects_for_epoch(world, host, epoch + 1)
            desired = ((*old, new[1]), (*old[:3], *new[1:]), new)[phase]
            operations += world.reconcile(host, *desired)
        # Packets that were encrypted with the old key are still in flight.
        time.sleep(IN_FLIGHT_S)
    return operations


def bytes_carried(host: Host, epoch: int) -> int:
    """Return the bytes sent from A to B with the key of an epoch, as counted by `host`."""
    associations = [
        item for item in host.observe() if isinstance(item, EspAssociation) and item.spi == spi_of(epoch, True)
    ]
    return sum(item.size_bytes for item in associations)


def rotate_at_byte_limit(world: World, epoch: int) -> list[str]:
    """Rotate to the next epoch once the receiver has counted `REKEY_BYTES`."""
    deadline = time.monotonic() + REKEY_TIMEOUT_S
    while bytes_carried(world.b, epoch) < REKEY_BYTES:
        if time.monotonic() > deadline:
            return [f"epoch {epoch} carried {bytes_carried(world.b, epoch)} bytes only"]
        time.sleep(PACE_S)
    return rotate(world, epoch)


def counters(host: Host) -> dict[str, int]:
    return host.run(esp_errors)


def increased_counters(host: Host, before: dict[str, int]) -> list[str]:
    return sorted(name for name, value in counters(host).items() if value > before[name])


def observe_plaintext(world: World, results: dict[str, Any]) -> Frame:
    """Run the control without firewall or IPsec, in which sniffing and injection must succeed."""
    sniffer, arrived = world.sniffed()
    frame = next(frame for frame in sniffer.frames if MARKER in frame.data)
    results["plain"] = {
        "arrives": arrived,
        "readable": sniffer.has(MARKER),
        "plain": sniffer.plain,
        "injected_arrives": world.arrives_injected(frame.data),
        "mbit_per_s": world.throughput(),
    }
    return frame


def observe_without_associations(world: World, results: dict[str, Any], plain: Frame) -> None:
    """Observe traffic with ESP policies but no security associations."""
    for host, address in world.hosts:
        world.reconcile(host, OverlayFirewall(PORT), EspPolicy(address, PORT, 0))
    before = counters(world.a)
    sniffer, arrived = world.sniffed()
    results["closed"] = {
        "arrives": arrived,
        "plain": sniffer.plain,
        "esp": sniffer.esp,
        "injected_arrives": world.arrives_injected(plain.data),
        "counted": increased_counters(world.a, before),
    }


def observe_encrypted(world: World, results: dict[str, Any], plain: Frame) -> None:
    operations = [line for host, _ in world.hosts for line in world.reconcile(host, *objects_for_epoch(world, host, 0))]
    sniffer, arrived = world.sniffed()
    results["sealed"] = {
        "done": operations,
        "again": [
            line for host, _ in world.hosts for line in world.reconcile(host, *objects_for_epoch(world, host, 0))
        ],
        "arrives": arrived,
        "readable": sniffer.has(MARKER),
        "plain": sniffer.plain,
        "esp": sniffer.esp,
        "carried": [bytes_carried(world.a, 0), bytes_carried(world.b, 0)],
    }
    results["attacks"] = {}
    sent = [frame for frame in sniffer.frames if frame.is_esp and frame.source == world.address_a]
    # The ESP header is a 4-byte SPI and a 4-byte sequence number, followed by the nonce and ciphertext.
    ahead = (99_999).to_bytes(4, "big")
    attacks = {
        "plain": [plain.data],
        "replayed": [frame.data for frame in sent],
        "forged": [sent[-1].changed(4, ahead)],
        "foreign": [sent[-1].changed(0, b"\x00\x00\x77\x77")],
    }
    for name, frames in attacks.items():
        before = counters(world.b)
        arrived = world.arrives_injected(*frames)
        results["attacks"][name] = {"arrives": arrived, "counted": increased_counters(world.b, before)}
    results["sealed"]["mbit_per_s"] = world.throughput()


def observe_reordering(world: World, results: dict[str, Any]) -> None:
    """Deliver a packet after `OVERTAKING` later ones. Until then, it is sent to another MAC address, and ignored."""
    neighbour = ("ip", "neighbour", "replace", world.address_b, "dev", "to2")
    world.a.sh(*neighbour, "lladdr", "02:00:00:00:00:99")
    sniffer = Sniffer(world.a, "to2")
    world.send_sock.sendto(MARKER, TARGET)
    held = [frame.data for frame in sniffer.stop().frames if frame.is_esp and frame.source == world.address_a]
    for _ in range(OVERTAKING):
        world.send_sock.sendto(b"", TARGET)
    mac = json.loads(world.b.sh("ip", "-json", "link", "show", "to1").stdout)[0]["address"]
    world.a.sh(*neighbour, "lladdr", mac)
    overtook = world.arrives(b"later")
    late = (bytes.fromhex(mac.replace(":", "")) + frame[6:] for frame in held)
    results["reordered"] = {"overtook": overtook, "arrives": world.arrives_injected(*late)}


def observe_rotation(world: World, results: dict[str, Any]) -> None:
    sniffer = Sniffer(world.a, "to2")
    stopped = threading.Event()
    sent = 0
    datagrams: list[bytes] = []

    def load() -> None:
        nonlocal sent
        while not stopped.is_set():
            world.send_sock.sendto(MARKER + sent.to_bytes(4, "big"), TARGET)
            sent += 1
            time.sleep(PACE_S)

    def receive() -> None:
        # Read continuously: the socket buffer is limited, and a slow guest sends more than it holds.
        while not stopped.is_set():
            datagrams.extend(world.received())

    threads = [threading.Thread(target=load), threading.Thread(target=receive)]
    for thread in threads:
        thread.start()
    operations, algorithms = [], []
    for epoch in range(ROTATIONS):
        operations += rotate_at_byte_limit(world, epoch)
        algorithms.append(re.findall(r"aead (\w+)", world.a.sh("ip", "xfrm", "state").stdout))
        log(f"epoch {epoch + 1}, {sent} datagrams")
    stopped.set()
    for thread in threads:
        thread.join()
    datagrams += world.received()
    sniffer.stop()
    results["rotation"] = {
        "failed": [line for line in operations if not line.endswith("Done")],
        "removals_of_seals": [line for line in operations if line.startswith("remove seal")],
        "algorithms": algorithms,
        "sent": sent,
        "lost": sent - len(set(datagrams)),
        "plain": sniffer.plain,
        "esp": sniffer.esp,
        "associations": len(world.a.sh("ip", "-o", "xfrm", "state").stdout.splitlines()),
        "policies": len(world.a.sh("ip", "-o", "xfrm", "policy").stdout.splitlines()),
    }


def observe_flushes(world: World, results: dict[str, Any], plain: Frame) -> None:
    """Flush the IPsec policies and then the nftables ruleset, and reconcile after each."""
    results["damage"] = {}
    for name, command in (("policies", "ip xfrm policy flush"), ("tables", "nft flush ruleset")):
        for host, _ in world.hosts:
            host.sh(*command.split())
        sniffer, arrived = world.sniffed()
        injected = world.arrives_injected(plain.data)
        repairs = [
            line
            for host, _ in world.hosts
            for line in world.reconcile(host, *objects_for_epoch(world, host, ROTATIONS))
        ]
        again = world.arrives()
        facts = {"plain": sniffer.plain, "arrives": arrived, "injected_arrives": injected}
        results["damage"][name] = {**facts, "repairs": repairs, "repaired": again}


def observe_restart(world: World, results: dict[str, Any]) -> None:
    """Restart A's agent. The kernel keeps forwarding, and the new agent must not adopt the old associations."""
    world.a.stop()
    keeps_forwarding = world.arrives()
    world.a.restart()
    associations = [item for item in world.a.observe() if isinstance(item, EspAssociation)]
    again = world.arrives()
    epoch = ROTATIONS + 1
    operations = [
        line for host, _ in world.hosts for line in world.reconcile(host, *objects_for_epoch(world, host, epoch))
    ]
    results["restart"] = {
        "arrives_without_agent": keeps_forwarding,
        "arrives_before_rekey": again,
        "found": [(item.session, item.epoch, item.is_inbound) for item in associations],
        "failed": [line for line in operations if not line.endswith("Done")],
        "arrives": world.arrives(),
    }
    world.a.sh("ip", "xfrm", "state", "flush")
    lost = objects_for_epoch(world, world.a, epoch)
    results["reused"] = [type(world.a.execute(Verb.CREATE, lost[number])).__name__ for number in (1, 2)]


def observe_ipv6(world: World, results: dict[str, Any]) -> None:
    """Switch the hosts to an IPv6 underlay, and encrypt it with ESP."""
    with ipv6_underlay(world.a, world.b, (world.address_a, world.address_b)) as (_, __, (address_a, address_b)):
        world.hosts = ((world.a, address_b), (world.b, address_a))
        epoch = ROTATIONS + 2
        operations = [
            line for host, _ in world.hosts for line in world.reconcile(host, *objects_for_epoch(world, host, epoch))
        ]
        sniffer, arrived = world.sniffed()
        results["ipv6"] = {
            "has_esp": kernel_features.has_esp_ipv6(),
            "failed": [line for line in operations if not line.endswith("Done")],
            "again": [
                line
                for host, _ in world.hosts
                for line in world.reconcile(host, *objects_for_epoch(world, host, epoch))
            ],
            "arrives": arrived,
            "readable": sniffer.has(MARKER),
            "plain": sniffer.plain,
            "esp": sum(frame.is_esp and frame.is_ipv6 for frame in sniffer.frames),
            "mbit_per_s": world.throughput(),
        }


def observe_removal(world: World, results: dict[str, Any]) -> None:
    left = []
    for host, _ in world.hosts:
        host.run(host.driver.remove_all)
        left += [host.sh(*command.split()).stdout for command in ("ip xfrm state", "ip xfrm policy", "nft list tables")]
    results["left"] = left


def main() -> None:
    out = Path(sys.argv[1])
    has_firewall = nftables_can_match_ipsec()
    if not has_firewall:
        FirewallStub()
    results: dict[str, Any] = {
        "why_no_esp": kernel_features.why_no_esp(),
        "has_chacha20": kernel_features.has_esp_chacha20(),
        "has_guard": has_firewall,
        "kernel": os.uname().release,
    }
    log(f"kernel {results['kernel']}, {'with' if has_firewall else 'without'} a guard")
    world = World()
    plain = observe_plaintext(world, results)
    steps = {
        "closed": lambda: observe_without_associations(world, results, plain),
        "sealed": lambda: observe_encrypted(world, results, plain),
        "reordered": lambda: observe_reordering(world, results),
        "rotation": lambda: observe_rotation(world, results),
        "damage": lambda: observe_flushes(world, results, plain) if has_firewall else None,
        "restart": lambda: observe_restart(world, results),
        "ipv6": lambda: observe_ipv6(world, results),
        "removed": lambda: observe_removal(world, results),
    }
    for name, step in steps.items():
        log(name)
        step()
    results["ratio"] = results["sealed"]["mbit_per_s"] / results["plain"]["mbit_per_s"]
    (out / "seen.json").write_text(json.dumps(results, indent=1))
    log(f"VXLAN in ESP: {results['ratio']:.2f} of plain ({results['plain']['mbit_per_s']:.0f} Mbit/s), one TCP stream")


def log(line: str) -> None:
    """Print without buffering, because a guest that is silent for too long is treated as hung."""
    print(f"{time.monotonic():.0f} s: {line}", flush=True)


if __name__ == "__main__":
    main()
