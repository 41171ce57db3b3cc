"""Frames among the hosts of a world, and what containers learn from them: the neighbour caches.

`Traffic` sends symbolic packets through the tables of all kernels and the paths that are open. Each frame teaches the
programs that it passes where its sender is, as in the kernel. A frame takes no time and is not lost by chance: what is
looked at is where it would go just now.

`NeighbourCaches` holds which MAC address each container believes an IP address to have, as Linux keeps them. An entry
is *reachable* for some 15 to 45 s after its holder has answered, and then *stale*. Whoever uses a stale one goes on
sending to its MAC address. After 5 s the holder is asked there whether it still has the IP address, up to three
times. If it does not answer, the entry has *failed*, and everybody is asked. An announcement (gratuitous ARP, or an
unsolicited neighbour advertisement with the override flag) changes the entries that are there, and makes none. States
are worked out when an entry is used, so whoever is silent costs nothing.

Not here: entries of hosts themselves, and those that traffic from above confirms.

Source: Linux, `net/core/neighbour.c`; RFC 4861 §7.3.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from zlib import crc32

from core.kernel.plan import EXPOSED
from core.types import Address, cidr_of
from sim.world.host import Host
from sim.world.kernel import FakeKernel
from sim.world.names import address_of
from sim.world.network import Network
from sim.world.packets import EVERYBODY, Arp, Frame, PacketTrace, Plug, send
from sim.world.tunnels import Tunnels

STRANGER = "02:5a:00:00:00:01"
"""MAC address of all of them."""
PROBE_US = 10_000
"""For how long an agent waits for answers."""


class Traffic:
    """Sends frames."""

    def __init__(
        self, hosts: tuple[Host, ...], network: Network, tunnels: Tunnels, clock: Callable[[], int] = lambda: 0
    ) -> None:
        self._hosts = hosts
        self.neighbours = NeighbourCaches(hosts, self.send, clock)
        """What containers believe of each other's addresses."""
        self.talked: dict[int, dict[int, None]] = {}
        """By host: the short ids to which it has sent frames since its agent last asked."""
        self._tunnels = tunnels
        self._network = network
        self._by_address = {address_of(host.index): host.index for host in hosts}

    def plugs(self, host: Host) -> tuple[Plug, ...]:
        """Return the interfaces of a host's containers that can carry frames."""
        return tuple(plug for plug in host.kernel.tables().plugs.values() if plug.is_up)

    def broadcast(self, host: Host, plug: Plug | None) -> PacketTrace:
        """Let an endpoint, or with None a host itself, send a frame to everybody."""
        return self.send(host, plug, EVERYBODY)

    def announce(self, host: Host, container: str, ifname: str, addresses: tuple[str, ...] = ()) -> None:
        """Let an endpoint say where it and its addresses are; without any named, all that it has."""
        place = (container, ifname)
        plug = None if place == EXPOSED else host.kernel.tables().plug_of(place)
        if place != EXPOSED and (plug is None or not plug.is_up):
            return
        mac = host.config.peer if plug is None else plug.mac
        for ip in _ips(addresses or host.kernel.addresses_of(place)) or ("",):
            self.neighbours.announced(self.send(host, plug, EVERYBODY, _arp(ip, ip)), mac, ip)

    def answers(self, host: Host, addresses: Sequence[Address]) -> tuple[tuple[Address, str], ...]:
        """Return which containers that a host reaches have addresses: address and MAC address."""
        found = []
        for index, endpoint in self.broadcast(host, None).copies:
            plug = self._hosts[index].kernel.tables().plug_of(endpoint)
            carried = [cidr_of(text).address for text in self._hosts[index].kernel.addresses_of(endpoint)]
            found += [(address, plug.mac) for address in addresses if address in carried and plug is not None]
        return tuple(found)

    def send(self, host: Host, plug: Plug | None, target: str, arp: Arp | None = None) -> PacketTrace:
        """Send one frame to a MAC address."""
        tables = [other.kernel.tables() for other in self._hosts]
        source, ifindex = (host.config.peer, 0) if plug is None else (plug.mac, plug.ifindex)
        place = host.kernel.macs.get(target)
        if arp is None and place is not None and place.peer in tables[host.index].hops:
            self.talked.setdefault(host.index, {})[place.peer] = None
        journey = send(tables, host.index, ifindex, Frame(source, target, arp), self._wires, self._tunnels.sleeve)
        for other in self._hosts:
            other.kernel.learn(other.index, journey)
        return journey

    def _wires(self, source: int, address: str) -> tuple[int, str] | None:
        target = self._by_address.get(address)
        if target is None or not self._tunnels.carries_vxlan(source, target):
            return None
        return target, self._tunnels.seen(source)


def answers_to(host: Host, addresses: Sequence[Address]) -> tuple[tuple[Address, str], ...]:
    """Return who answers a probe on a host."""
    return tuple((address, STRANGER) for address in addresses if address in host.kernel.strangers)


REACHABLE_US = (15_000_000, 45_000_000)
"""Half to one and a half times `base_reachable_time`."""
DELAY_US = 5_000_000
"""`delay_first_probe_time`."""
PROBES_US = 3_000_000
"""`ucast_solicit` questions, `retrans_time` apart."""
ENTRIES_MAX = 256
"""Per container; Linux begins to forget at 128 and has 1024 at most. The oldest is forgotten."""


@dataclass(slots=True)
class Entry:
    """What a container believes of one IP address."""

    mac: str
    fresh_until_us: int
    """Until when it is reachable; stale from then on."""
    used_us: int = -1
    """When it was first used since it is stale; -1 if it was not."""


Send = Callable[[Host, Plug, str, Arp | None], PacketTrace]
"""Lets a container send a frame to a MAC address."""


class NeighbourCaches:
    """The caches of all containers."""

    def __init__(self, hosts: tuple[Host, ...], send: Send, clock: Callable[[], int]) -> None:
        """`clock` returns virtual microseconds."""
        self._hosts = hosts
        self._send = send
        self._clock = clock
        self._caches: dict[int, tuple[FakeKernel, dict[int, dict[str, Entry]]]] = {}

    def look_up(self, host: Host, plug: Plug, ip: str) -> str:
        """Return the MAC address that a container sends to for an IP address now; empty when nobody answers for it."""
        cache, now_us = self._cache(host, plug.ifindex), self._clock()
        entry = cache.get(ip)
        if entry is not None:
            if now_us < entry.fresh_until_us:
                return entry.mac
            if entry.used_us < 0:
                entry.used_us = now_us
            if now_us - entry.used_us < DELAY_US:
                return entry.mac
            if self._answer(host, plug, entry.mac, ip):
                self._confirm(entry, ip, now_us)
                return entry.mac
            if now_us - entry.used_us < DELAY_US + PROBES_US:
                return entry.mac
            del cache[ip]
        mac = self.ask(host, plug, ip)
        if mac:
            entry = cache[ip] = Entry(mac, 0)
            self._confirm(entry, ip, now_us)
            if len(cache) > ENTRIES_MAX:
                del cache[next(iter(cache))]
        return mac

    def ask(self, host: Host, plug: Plug, ip: str) -> str:
        """Ask everybody who has an IP address; return the MAC address of who answers first, empty if nobody does."""
        # The first request may be directed to a host that the address has left. Linux repeats it, and holds the packet.
        return self._answer(host, plug, EVERYBODY, ip) or self._answer(host, plug, EVERYBODY, ip)

    def announced(self, journey: PacketTrace, mac: str, ip: str) -> None:
        """Let all whom an announcement has come to correct what they believe."""
        for index, endpoint in journey.copies:
            plug = self._hosts[index].kernel.tables().plug_of(endpoint)
            cache = {} if plug is None else self._cache(self._hosts[index], plug.ifindex)
            entry = cache.get(ip)
            if entry is not None and entry.mac != mac:
                entry.mac, entry.fresh_until_us, entry.used_us = mac, 0, -1

    def _answer(self, host: Host, plug: Plug, mac: str, ip: str) -> str:
        """Ask at a MAC address for an IP address; return the MAC address that answers, empty if none does."""
        own = next((one for one in _ips(host.kernel.addresses_of(plug.endpoint)) if "." in one), "")
        for index, endpoint in self._send(host, plug, mac, _arp(own, ip) if "." in ip else None).copies:
            other = self._hosts[index]
            found = other.kernel.tables().plug_of(endpoint)
            if found is not None and ip in _ips(other.kernel.addresses_of(endpoint)):
                back = self._send(other, found, plug.mac, _arp(ip, ""))
                if (host.index, plug.endpoint) in back.copies:
                    return found.mac
        return ""

    def _confirm(self, entry: Entry, ip: str, now_us: int) -> None:
        low, high = REACHABLE_US
        # Chance, but no stream of randomness that others draw from, too.
        entry.fresh_until_us = now_us + low + crc32(f"{entry.mac} {ip} {now_us}".encode()) % (high - low)
        entry.used_us = -1

    def _cache(self, host: Host, ifindex: int) -> dict[str, Entry]:
        """Return the cache of the container behind an interface; the loss of power takes all of a host."""
        kernel, caches = self._caches.get(host.index, (None, {}))
        if kernel is not host.kernel:
            caches = {}
            self._caches[host.index] = (host.kernel, caches)
        if ifindex not in caches:
            there = host.kernel.tables().plugs
            for gone in [index for index in caches if index not in there]:
                del caches[gone]
        return caches.setdefault(ifindex, {})


def _ips(cidrs: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(cidr.partition("/")[0] for cidr in cidrs)


def _arp(sender: str, wanted: str) -> Arp | None:
    """Return what the programs read of a frame about addresses. They do not look into those of IPv6."""
    return Arp(sender, wanted) if "." in sender else None
