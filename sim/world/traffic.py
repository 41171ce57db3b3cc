"""Sends frames between simulated hosts, and models the neighbour (ARP and NDP) caches of containers.

`Traffic` traces a frame through the forwarding tables of the simulated kernels, which learn the sender's location from
it as the real eBPF programs do. A frame takes no time. The frames of containers (`send`, `ping`) suffer the packet loss
of each hop. A `probe` or `trace` does not, because it shows where the forwarding tables send traffic at this moment.

`NeighbourCaches` models when a container keeps using an outdated MAC address, and when it resolves the IP address
again.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from zlib import crc32

from core.kernel.plan import EXPOSED
from core.ordered_set import OrderedSet
from core.types import Address, cidr_of
from sim.world.host import Host
from sim.world.kernel import FakeKernel
from sim.world.packet_filter import Packet
from sim.world.packets import EVERYBODY, Arp, Frame, PacketTrace, Plug, Wires, send
from sim.world.tcp_connections import Network
from sim.world.tunnels import Tunnels

STRANGER = "02:5a:00:00:00:01"
"""The MAC address of all foreign machines."""
PROBE_US = 10_000
"""How long an agent waits for replies to an address probe."""
PING_COUNT = 20
"""The requests that `ping` sends. With 20% loss on two hops, all go unanswered once in 38,000 times."""


class Traffic:
    """Sends frames through a world."""

    def __init__(
        self,
        seed: str,
        hosts: tuple[Host, ...],
        network: Network,
        tunnels: Tunnels,
        clock: Callable[[], int] = lambda: 0,
    ) -> None:
        self._hosts = hosts
        self._seed = seed
        self._entropy = random.Random(f"{seed}/frames")
        self.neighbours = NeighbourCaches(hosts, self.send, clock)
        self.talked: dict[int, OrderedSet[int]] = {}
        """Per host, the short ids to which it has sent frames since its agent last polled."""
        self.announcements: dict[str, tuple[int, PacketTrace]] = {}
        """Per IP address, when its latest announcement was sent, and what became of it."""
        self._clock = clock
        self._tunnels = tunnels
        self._network = network

    def plugs(self, host: Host) -> tuple[Plug, ...]:
        """Return the container interfaces of a host that are up."""
        return tuple(plug for plug in host.kernel.tables().plugs.values() if plug.is_up)

    def broadcast(self, host: Host, plug: Plug | None) -> PacketTrace:
        """Send a broadcast from an endpoint, or from the host itself if `plug` is None."""
        return self.send(host, plug, EVERYBODY)

    def announce(self, host: Host, container: str, ifname: str, addresses: tuple[str, ...] = ()) -> None:
        """Announce addresses of an endpoint, by default all of them, with gratuitous ARP or its IPv6 equivalent."""
        endpoint = (container, ifname)
        plug = None if endpoint == EXPOSED else host.kernel.tables().plug_of(endpoint)
        if endpoint != EXPOSED and (plug is None or not plug.is_up):
            return
        mac = host.config.peer if plug is None else plug.mac
        for ip in _ips(addresses or host.kernel.addresses_of(endpoint)) or ("",):
            trace = self.send(host, plug, EVERYBODY, _arp(ip, ip))
            self.neighbours.announced(trace, mac, ip)
            self.announcements[ip] = (self._clock(), trace)

    def answers(self, host: Host, addresses: Sequence[Address]) -> tuple[tuple[Address, str], ...]:
        """Probe for addresses, and return each one that a reachable container has, with its MAC address."""
        replies = []
        for index, endpoint in self._forward(host, 0, Frame(host.config.peer, EVERYBODY, None, None)).copies:
            plug = self._hosts[index].kernel.tables().plug_of(endpoint)
            carried = [cidr_of(text).address for text in self._hosts[index].kernel.addresses_of(endpoint)]
            replies += [(address, plug.mac) for address in addresses if address in carried and plug is not None]
        return tuple(replies)

    def send(
        self, host: Host, plug: Plug | None, target: str, arp: Arp | None = None, *, packet: Packet | None = None
    ) -> PacketTrace:
        """Send one frame to a MAC address."""
        entry = host.kernel.macs.get(target)
        if arp is None and entry is not None and entry.peer in host.kernel.tables().hops:
            self.talked.setdefault(host.index, OrderedSet()).add(entry.peer)
        source, ifindex = (host.config.peer, 0) if plug is None else (plug.mac, plug.ifindex)
        return self._forward(host, ifindex, Frame(source, target, arp, packet), self._entropy)

    def ping(
        self, source: tuple[Host, Plug], target: tuple[Host, Plug], mac: str, packet: Packet | None = None
    ) -> bool:
        """Send up to `PING_COUNT` requests to a MAC address, and return whether a reply of the target returns."""
        (host, plug), (other, other_plug) = source, target
        # A generator of its own keeps an expectation from changing which other frames are lost.
        entropy = random.Random(f"{self._seed}/ping/{self._clock()}/{plug.mac}/{other_plug.mac}/{mac}")
        for _ in range(PING_COUNT):
            trace = self._forward(host, plug.ifindex, Frame(plug.mac, mac, None, packet), entropy)
            if (other.index, other_plug.endpoint) in trace.copies:
                trace = self._forward(other, other_plug.ifindex, Frame(other_plug.mac, plug.mac, None, None), entropy)
                if (host.index, plug.endpoint) in trace.copies:
                    return True
            if not trace.has_random_loss:
                break
        return False

    def probe(self, host: Host, plug: Plug, target: str, packet: Packet | None = None) -> PacketTrace:
        """Send a frame that does not count as traffic, so that a large network opens no direct path for it."""
        return self._forward(host, plug.ifindex, Frame(plug.mac, target, None, packet))

    def trace(self, host: Host, plug: Plug, target: str, packet: Packet | None = None) -> PacketTrace:
        """Return where a frame would go. No kernel learns from it, so this does not change the run."""
        tables = [other.kernel.tables() for other in self._hosts]
        frame = Frame(plug.mac, target, None, packet)
        return send(tables, host.index, plug.ifindex, frame, self._wires, self._tunnels.sleeve)

    def _forward(self, host: Host, ifindex: int, frame: Frame, entropy: random.Random | None = None) -> PacketTrace:
        """Forward a frame. With `entropy`, each hop may lose it."""
        hops = _LossyHops(self._network, self._tunnels, self._wires, entropy)
        tables = [other.kernel.tables() for other in self._hosts]
        trace = send(tables, host.index, ifindex, frame, hops.vxlan, hops.sleeve)
        for other in self._hosts:
            other.kernel.learn(other.index, trace)
        return replace(trace, has_random_loss=True) if hops.has_lost else trace

    def _wires(self, source: int, address: str) -> tuple[int, str] | None:
        target = self._network.addresses.host_at(address)
        if target is None or not self._tunnels.carries_vxlan(source, target):
            return None
        return target, self._network.address_seen(source, target)


@dataclass(slots=True)
class _LossyHops:
    """Applies packet loss to the hops of one frame."""

    network: Network
    tunnels: Tunnels
    wires: Wires
    entropy: random.Random | None
    """None for no loss."""
    has_lost: bool = False

    def vxlan(self, source: int, address: str) -> tuple[int, str] | None:
        end = self.wires(source, address)
        if end is not None and self._draw_loss(source, end[0]):
            self.has_lost = True
            return None
        return end

    def sleeve(self, source: int, number: int) -> tuple[int, int] | None:
        end = self.tunnels.sleeve(source, number)
        # A stream retransmits what is lost.
        if end is not None and self._draw_loss(source, end[0]) and not self.tunnels.uses_stream(source, end[0]):
            self.has_lost = True
            return None
        return end

    def _draw_loss(self, source: int, target: int) -> bool:
        return self.entropy is not None and self.entropy.random() * 100 < self.network.loss_percent(source, target)


def answers_to(host: Host, addresses: Sequence[Address]) -> tuple[tuple[Address, str], ...]:
    """Return the replies of foreign machines on a host's bridge to an address probe."""
    return tuple((address, STRANGER) for address in addresses if address in host.kernel.strangers)


REACHABLE_US = (15_000_000, 45_000_000)
"""From 0.5 to 1.5 times `base_reachable_time`."""
DELAY_US = 5_000_000
"""`delay_first_probe_time`."""
PROBES_US = 3_000_000
"""`ucast_solicit` probes, `retrans_time` apart."""
ENTRIES_MAX = 256
"""Per container; the oldest entry is evicted. Linux starts garbage collection at 128 and has a limit of 1024."""


@dataclass(slots=True)
class Entry:
    """A neighbour cache entry."""

    mac: str
    fresh_until_us: int
    """The entry is reachable until this time, and stale afterwards."""
    used_us: int = -1
    """When it was first used after becoming stale; -1 if it was not."""


Send = Callable[[Host, Plug, str, Arp | None], PacketTrace]
"""Sends a frame from a container to a MAC address."""


class NeighbourCaches:
    """The neighbour caches of all containers, following Linux's state machine.

    An entry is *reachable* for 15 to 45 s after a reply, and then *stale*. A stale entry is still used. Five seconds
    after its first use, up to three unicast probes are sent. Without a reply, the entry has *failed*, and a request is
    broadcast. An announcement (a gratuitous ARP, or an unsolicited neighbour advertisement with the override flag)
    updates existing entries, but creates none. States are computed when an entry is used, so idle containers cost
    nothing.

    Not modelled: the caches of hosts, and confirmations by upper-layer protocols.

    Source: Linux, `net/core/neighbour.c`; RFC 4861 §7.3.
    """

    def __init__(self, hosts: tuple[Host, ...], send: Send, clock: Callable[[], int]) -> None:
        """`clock` returns virtual microseconds."""
        self._hosts = hosts
        self._send = send
        self._clock = clock
        self._caches: dict[int, tuple[FakeKernel, dict[int, dict[str, Entry]]]] = {}

    def look_up(self, host: Host, plug: Plug, ip: str) -> str:
        """Return the MAC address that a container currently uses for an IP address; empty if resolution fails."""
        cache, now_us = self._cache(host, plug.ifindex), self._clock()
        entry = cache.get(ip)
        if entry is not None:
            if now_us < entry.fresh_until_us:
                return entry.mac
            if entry.used_us < 0:
                entry.used_us = now_us
            if now_us - entry.used_us < DELAY_US:
                return entry.mac
            if self._solicit(host, plug, entry.mac, ip):
                self._confirm(entry, ip, now_us)
                return entry.mac
            if now_us - entry.used_us < DELAY_US + PROBES_US:
                return entry.mac
            del cache[ip]
        mac = self.resolve(host, plug, ip)
        if mac:
            entry = cache[ip] = Entry(mac, 0)
            self._confirm(entry, ip, now_us)
            if len(cache) > ENTRIES_MAX:
                del cache[next(iter(cache))]
        return mac

    def resolve(self, host: Host, plug: Plug, ip: str) -> str:
        """Broadcast a request for an IP address, and return the MAC address of the first reply; empty without one."""
        # The first request may be directed to the address's previous host. Linux retries, and queues the packet.
        return self._solicit(host, plug, EVERYBODY, ip) or self._solicit(host, plug, EVERYBODY, ip)

    def announced(self, trace: PacketTrace, mac: str, ip: str) -> None:
        """Update the existing entries of all containers that received an announcement."""
        for index, endpoint in trace.copies:
            plug = self._hosts[index].kernel.tables().plug_of(endpoint)
            cache = {} if plug is None else self._cache(self._hosts[index], plug.ifindex)
            entry = cache.get(ip)
            if entry is not None and entry.mac != mac:
                entry.mac, entry.fresh_until_us, entry.used_us = mac, 0, -1

    def _solicit(self, host: Host, plug: Plug, mac: str, ip: str) -> str:
        """Send a request for an IP address to a MAC address. Return the replying MAC address, or empty."""
        own = next((addr for addr in _ips(host.kernel.addresses_of(plug.endpoint)) if "." in addr), "")
        for index, endpoint in self._send(host, plug, mac, _arp(own, ip) if "." in ip else None).copies:
            other = self._hosts[index]
            responder = other.kernel.tables().plug_of(endpoint)
            if responder is not None and ip in _ips(other.kernel.addresses_of(endpoint)):
                reply = self._send(other, responder, plug.mac, _arp(ip, ""))
                if (host.index, plug.endpoint) in reply.copies:
                    return responder.mac
        return ""

    def _confirm(self, entry: Entry, ip: str, now_us: int) -> None:
        low, high = REACHABLE_US
        # A hash provides the jitter without consuming numbers from a shared generator.
        entry.fresh_until_us = now_us + low + crc32(f"{entry.mac} {ip} {now_us}".encode()) % (high - low)
        entry.used_us = -1

    def _cache(self, host: Host, ifindex: int) -> dict[str, Entry]:
        """Return the cache of the container behind an interface. A power failure clears all caches of a host."""
        kernel, caches = self._caches.get(host.index, (None, {}))
        if kernel is not host.kernel:
            caches = {}
            self._caches[host.index] = (host.kernel, caches)
        if ifindex not in caches:
            existing = host.kernel.tables().plugs
            for gone in [index for index in caches if index not in existing]:
                del caches[gone]
        return caches.setdefault(ifindex, {})


def _ips(cidrs: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(cidr.partition("/")[0] for cidr in cidrs)


def _arp(sender: str, wanted: str) -> Arp | None:
    """Return the ARP payload of a frame, or None for IPv6, whose neighbour discovery the programs do not parse."""
    return Arp(sender, wanted) if "." in sender else None
