"""Builds the same four hosts twice: in network namespaces with the real eBPF programs, and in the simulator's model.

Every change is applied to both, and every frame is sent through both. The results must match: the copies that each
receiver got, the drops and their reasons, and the learned MAC addresses.
"""

import contextlib
import itertools
import select
import socket
import struct
import time
from dataclasses import dataclass

from core.config import Config
from core.facts.types import AttachmentRecord
from core.ipam.address_range import universe_of
from core.kernel.desired_interfaces import attachment_objects, in_order
from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    ContainerLinkUp,
    ContainerVeth,
    KernelObject,
    Op,
    Refused,
    RetryLater,
    Verb,
)
from core.kernel.plan import plan
from core.mesh.forwarding.forwarding_state import overlay_objects
from core.mesh.routing.routing import Graph, next_hops, trees
from core.types import HostPort, PeerName, ShortId, address_text
from datapath.bpf.programs import DROP_REASONS
from sim.world.kernel import FakeKernel
from sim.world.packet_filter import Packet
from sim.world.packets import EVERYBODY, Arp, Frame, PacketTrace, Place, Tables, send
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace, link_hosts, sh
from tests.kernel.tap_relay import TapRelay

HOSTS = 4
CONTAINERS = (2, 1, 1, 1)
"""The number of containers on each host."""
ETHERTYPE = 0x88B5
"""An IEEE 802 experimental EtherType."""
ALL_TYPES, ARP, IPV4 = 0x0003, 0x0806, 0x0800
TIMEOUT_S = 2.0
"""The time limit for expected frames."""
GRACE_S = 0.01
"""How long to wait for unexpected frames. The kernel forwards them within microseconds."""
OUTGOING, OTHERHOST = 4, 3
"""The packet types that an interface captures but does not deliver to its IP stack."""

Edges = tuple[tuple[int, int], ...]


@dataclass(slots=True)
class Sniffer:
    """Captures the frames that a container's interface receives."""

    where: tuple[int, tuple[str, str]]
    """The host's index, and the container and interface names."""
    socket: socket.socket
    """A raw socket in the container's namespace."""


class Twins:
    """The real hosts and their fake counterparts."""

    def __init__(self) -> None:
        self.hosts = [Host(number + 1) for number in range(HOSTS)]
        self.fakes = [FakeKernel() for _ in range(HOSTS)]
        self.addresses: dict[tuple[int, int], str] = {}
        """The address of the second host on its link to the first."""
        for subnet, (one, other) in enumerate(itertools.combinations(range(HOSTS), 2)):
            near, far = link_hosts(self.hosts[one], self.hosts[other], subnet + 1)
            self.addresses[other, one], self.addresses[one, other] = near, far
        self._cut: dict[tuple[int, int], None] = {}
        self._owners = {(one, address): (one, other) for (one, other), address in self.addresses.items()}
        self._sniffers: dict[tuple[int, tuple[str, str]], Sniffer] = {}
        self._serial = 0
        self._relay: TapRelay | None = None
        self._crossings = 0
        for host, count in zip(self.hosts, CONTAINERS, strict=True):
            host.sh("sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1", "net.ipv6.conf.default.disable_ipv6=1")
            for _ in range(count):
                container = Namespace()
                container.sh("sysctl", "-qw", "net.ipv6.conf.default.disable_ipv6=1")
                host.containers.append(container)

    def remove(self) -> None:
        """Close all sockets and remove the hosts."""
        for sniffer in self._sniffers.values():
            sniffer.socket.close()
        if self._relay is not None:
            self._relay.close()
        for host in self.hosts:
            host.remove()

    # Changes that are applied to both kernels.

    def settle(self, edges: Edges, sleeved: Edges = ()) -> None:
        """Reconcile all hosts to a topology with the links `edges`, of which `sleeved` use the sleeve."""
        for one, other in tuple(self._cut):
            self.heal(one, other)
        for host, wanted in enumerate(self.desired(edges, sleeved)):
            for op in plan(wanted, self.fakes[host].observe(), may_remove=True):
                self.execute(host, op)
            assert set(self.hosts[host].observe()) == set(wanted) == set(self.fakes[host].observe())
        if self._relay is None:
            self._relay = TapRelay(self.hosts)
        for host in range(HOSTS):
            for item in self.fakes[host].observe():
                if isinstance(item, ContainerLinkUp):
                    self._announce(host, item)

    def desired(self, edges: Edges, sleeved: Edges) -> list[tuple[KernelObject, ...]]:
        """Return each host's desired kernel objects for the links `edges`, of which `sleeved` use the sleeve."""
        names = [PeerName(f"02:00:00:00:01:{number + 1:02x}") for number in range(HOSTS)]
        ids = {name: ShortId(number + 1) for number, name in enumerate(names)}
        graph = Graph.of(names, [(names[first], names[other]) for first, other in edges])
        wanted = []
        for host, name in enumerate(names):
            neighbours = {
                names[other]: HostPort(self.addresses[host, other], PORT)
                for other in range(HOSTS)
                if (host, other) in edges or (other, host) in edges
            }
            transports = {
                names[other]: SLEEVE if (host, other) in sleeved or (other, host) in sleeved else FASTDP
                for other in range(HOSTS)
            }
            attachments = [
                (
                    container.name,
                    "ethwe",
                    AttachmentRecord(
                        mac_of(host, index), (f"10.32.{host}.{index + 1}/12",), container.path, True, "attach", 0
                    ),
                )
                for index, container in enumerate(self.hosts[host].containers)
            ]
            config = Config(peer=name, nickname=name, mtu=MTU, universe=universe_of("10.32.0.0/12"))
            hops, branches = next_hops(graph, name), trees(graph, name)
            overlay = overlay_objects(config, ids[name], ids, hops, neighbours, branches, transports=transports)
            interfaces = (item for first in attachments for item in attachment_objects(config, *first))
            wanted.append(in_order((*overlay, *interfaces)))
        return wanted

    def execute(self, host: int, op: Op) -> None:
        """Execute an operation on both kernels, and assert that it succeeds on both or fails on both."""
        real, fake = self.hosts[host].execute(op.verb, op.object), self.fakes[host].execute(op)
        failures = [isinstance(result, RetryLater | Refused) for result in (real, fake)]
        assert failures[0] == failures[1], f"{op} on host {host}: real {real}, model {fake}"
        if isinstance(op.object, ContainerLinkUp) and op.verb is not Verb.REMOVE and not failures[0]:
            self._listen(host, op.object)
            self._announce(host, op.object)

    def lose(self, host: int, item: KernelObject) -> None:
        """Delete a device behind the agent's back."""
        name = item.host_ifname if isinstance(item, ContainerVeth) else item.key[1]
        assert self.hosts[host].sh("ip", "link", "del", name).returncode == 0
        self.fakes[host].lose(item)

    def unplug(self, host: int, pair: ContainerVeth) -> None:
        """Remove a veth pair from the bridge."""
        assert self.hosts[host].sh("ip", "link", "set", pair.host_ifname, "nomaster").returncode == 0
        self.fakes[host].unplug(pair)

    def cut(self, one: int, other: int) -> None:
        """Take both ends of a link down."""
        self._cut[one, other] = None
        self._set_link(one, other, "down")

    def heal(self, one: int, other: int) -> None:
        """Bring a link up again."""
        self._cut.pop((one, other), None)
        self._set_link(one, other, "up")

    # Frames.

    def pairs(self) -> list[tuple[int, ContainerVeth]]:
        """Return all veth pairs."""
        return [
            (host, item)
            for host, fake in enumerate(self.fakes)
            for item in fake.observe()
            if isinstance(item, ContainerVeth)
        ]

    def send(
        self,
        host: int,
        pair: ContainerVeth | None,
        target: str,
        arp: Arp | None = None,
        *,
        packet: Packet | None = None,
    ) -> PacketTrace:
        """Send a frame from a container, or from the host if `pair` is None, and assert that both kernels agree."""
        source = mac_of(host, 99) if pair is None else pair.mac
        frame = Frame(source, target, arp, packet, is_non_ip=arp is None and packet is None)
        before = [self._drops(index) for index in range(HOSTS)]
        trace = self._send_in_model(host, pair, frame)
        self._serial += 1
        received = self._send_real(host, pair, frame, trace, before)
        context = f"host {host}, {source} to {target}: {trace}"
        assert received == trace.copies, f"the kernel delivered {received}; {context}"
        for index in range(HOSTS):
            assert self._drops(index) == _expected_drops(before[index], trace, index), (
                f"drops on host {index}; {context}"
            )
            assert self._learned_macs(index) == self._model_learned_macs(index), (
                f"learned MACs on host {index}; {context}"
            )
        return trace

    def _send_in_model(self, host: int, pair: ContainerVeth | None, frame: Frame) -> PacketTrace:
        tables = [fake.tables() for fake in self.fakes]
        ifindex = 0
        if pair is not None:
            plug = tables[host].plug_of((pair.container, pair.ifname))
            assert plug is not None
            ifindex = plug.ifindex
        trace = send(tables, host, ifindex, frame, self._wires, self._sleeves)
        for index, fake in enumerate(self.fakes):
            fake.learn(index, trace)
        return trace

    def _send_real(
        self, host: int, pair: ContainerVeth | None, frame: Frame, trace: PacketTrace, before: list[dict[str, int]]
    ) -> dict[tuple[int, tuple[str, str]], int]:
        namespace: Namespace = self.hosts[host]
        if pair is not None:
            namespace = next(c for c in self.hosts[host].containers if c.name == pair.container)
        device = "weave" if pair is None else pair.ifname
        addresses = bytes.fromhex(frame.target.replace(":", "") + frame.source.replace(":", ""))
        raw = (addresses + _content(frame)).ljust(60, b"\0") + self._serial.to_bytes(4, "big")
        namespace.run(lambda: _send_frame(device, raw))
        received: dict[tuple[int, tuple[str, str]], int] = {}
        wanted = sum(trace.copies.values())
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            self._receive(received, GRACE_S)
            is_relayed = self._relay is None or self._relay.count >= self._crossings
            if (
                is_relayed
                and sum(received.values()) >= wanted
                and all(self._drops(index) == _expected_drops(before[index], trace, index) for index in range(HOSTS))
            ):
                self._receive(received, GRACE_S)
                break
        return received

    def _receive(self, received: dict[tuple[int, tuple[str, str]], int], for_s: float) -> None:
        by_socket = {sniffer.socket: sniffer for sniffer in self._sniffers.values()}
        while True:
            ready, _, _ = select.select(list(by_socket), [], [], for_s)
            if not ready:
                return
            for sock in ready:
                with contextlib.suppress(OSError):
                    # A socket reports an error once after its interface went down.
                    data, address = sock.recvfrom(256)
                    if address[2] not in (OUTGOING, OTHERHOST) and data[60:] == self._serial.to_bytes(4, "big"):
                        where = by_socket[sock].where
                        received[where] = received.get(where, 0) + 1

    def _wires(self, host: int, address: str) -> tuple[int, str] | None:
        end = self._owners.get((host, address))
        if end is None or end in self._cut or end[::-1] in self._cut:
            return None
        return end[1], self.addresses[end[1], host]

    def _sleeves(self, host: int, number: int) -> tuple[int, int] | None:
        # The relay does not exist yet while the hosts are first set up.
        end = None if self._relay is None else self._relay.end(host, number)
        self._crossings += end is not None
        return end

    # Internals.

    def _listen(self, host: int, item: ContainerLinkUp) -> None:
        where = (host, (item.container, item.ifname))
        container = next(c for c in self.hosts[host].containers if c.name == item.container)

        def open_socket() -> socket.socket:
            sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_TYPES))
            sock.bind((item.ifname, ALL_TYPES))
            return sock

        if where in self._sniffers:
            self._sniffers[where].socket.close()
        self._sniffers[where] = Sniffer(where, container.run(open_socket))

    def _announce(self, host: int, item: ContainerLinkUp) -> None:
        """Announce a container's MAC address in both kernels, once its bridge port is forwarding."""
        fake = self.fakes[host]
        pair = next(p for h, p in self.pairs() if h == host and p.container == item.container)
        deadline = time.monotonic() + TIMEOUT_S
        while "state forwarding" not in self.hosts[host].sh("bridge", "link", "show", "dev", pair.host_ifname).stdout:
            if time.monotonic() > deadline or not pair.is_intact:
                break
        frame = Frame(pair.mac, EVERYBODY, is_non_ip=True)
        for _ in range(2):
            self._send_in_model(host, pair, frame)
        container = next(c for c in self.hosts[host].containers if c.name == pair.container)
        raw = b"\xff" * 6 + bytes.fromhex(pair.mac.replace(":", "")) + b"\x88\xb5" + bytes(50)
        for _ in range(2):
            container.run(lambda: _send_frame(pair.ifname, raw))
        while any(self._learned_macs(index) != self._model_learned_macs(index) for index in range(HOSTS)):
            if time.monotonic() > deadline:
                break
        time.sleep(GRACE_S)
        assert fake.tables().plug_of((item.container, item.ifname)) is not None

    def _drops(self, host: int) -> dict[str, int]:
        return self.hosts[host].run(self.hosts[host].driver.drops)

    def _learned_macs(self, host: int) -> dict[str, str]:
        """Return the MAC table that a host's eBPF programs have learned."""
        real = self.hosts[host]
        names = dict(real.run(socket.if_nameindex))
        macs = real.run(lambda: real.driver._programs.macs())
        return {
            mac: f"peer {peer}" if peer else f"behind {names.get(ifindex, 'nothing')}"
            for mac, (peer, ifindex) in sorted(macs.items())
        }

    def _model_learned_macs(self, host: int) -> dict[str, str]:
        tables = self.fakes[host].tables()
        outer = {pair.key[1:]: pair.host_ifname for where, pair in self.pairs() if where == host}
        return {mac: _place_text(place, tables, outer) for mac, place in sorted(self.fakes[host].macs.items())}

    def _set_link(self, one: int, other: int, state: str) -> None:
        for near, far in ((one, other), (other, one)):
            sh("ip", "-n", self.hosts[near].name, "link", "set", f"to{self.hosts[far].number}", state)


def mac_of(host: int, index: int) -> str:
    """Return the MAC address of a container; 99 is the host itself."""
    return f"02:00:00:00:{host + 2:02x}:{index:02x}"


def _place_text(place: Place, tables: Tables, outer: dict[tuple[str, ...], str]) -> str:
    if place.peer:
        return f"peer {place.peer}"
    plug = tables.plugs.get(place.ifindex)
    return f"behind {'nothing' if plug is None else outer[plug.endpoint]}"


def _content(frame: Frame) -> bytes:
    """Return the EtherType and payload of a frame."""
    if frame.packet is not None:
        return IPV4.to_bytes(2, "big") + _ip_packet(frame.packet)
    if frame.arp is None:
        return ETHERTYPE.to_bytes(2, "big")
    head = struct.pack("!HHHBBH", ARP, 1, 0x0800, 6, 4, 1 if frame.arp.wanted else 2)
    sender, wanted = (socket.inet_aton(ip or frame.arp.sender) for ip in frame.arp)
    return head + bytes.fromhex(frame.source.replace(":", "")) + sender + bytes(6) + wanted


def _ip_packet(packet: Packet) -> bytes:
    """Return a SYN, a datagram or an echo request. Its transport checksum is wrong, so that no container responds."""
    addresses = b"".join(socket.inet_aton(address_text(address)) for address in (packet.source, packet.target))
    # The length includes the padding and the serial number, which a bridge would otherwise cut off.
    head = struct.pack("!BBHHHBB", 0x45, 0, 50, 0, 0, 64, packet.protocol)
    checksum = -int.from_bytes(head + addresses, "big") % 0xFFFF
    transport = {
        socket.IPPROTO_TCP: struct.pack("!HHIIBB", 40_000, packet.port, 0, 0, 0x50, 0x02),
        socket.IPPROTO_UDP: struct.pack("!HHHH", 40_000, packet.port, 30, 1),
        socket.IPPROTO_ICMP: b"\x08",
    }
    return head + checksum.to_bytes(2, "big") + addresses + transport[packet.protocol]


def _send_frame(device: str, raw: bytes) -> None:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
        sender.bind((device, 0))
        with contextlib.suppress(OSError):
            # Sending on an interface that is down fails.
            sender.send(raw)


def _expected_drops(before: dict[str, int], trace: PacketTrace, host: int) -> dict[str, int]:
    total = dict(before)
    for drop in trace.drops:
        if drop.host == host and drop.why in DROP_REASONS:
            total[drop.why] += 1
    return total
