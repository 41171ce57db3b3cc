"""Parses the JSON report of a Weave Net router. Source: Weave Net's `prog/weaver/http.go` and `mesh/status.go`."""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from core.membership.migration import DnsEntry, OldPeer, Range
from core.types import address_of

GATEWAY_NICKNAME = "weavenet-gateway"
"""Identifies the migration gateway in Weave Net's topology."""
TRANSIENT_NICKNAME = "weavenet-transient"
"""Identifies the peer of `handshake.py`, which is not a host."""
SEEDED_DIFFERENTLY = "IP allocation was seeded by different peers"
"""The error of a connection between routers that have divided the range independently. Source: `ipam/allocator.go`."""
MALFORMED = (ValueError, KeyError, TypeError, AttributeError)
"""What the parsers raise for anything but a report."""


@dataclass(frozen=True, slots=True)
class Connection:
    """An established connection, as the peer `source` sees it."""

    source: str
    target: str
    host: str
    """The target's IP address."""
    port: int
    """The port on which the target listens; 0 if the connection is inbound, which does not show it."""


@dataclass(frozen=True, slots=True)
class RingEntry:
    """The start of a range. Entries are never deleted, and each change of one increases its version."""

    token: str
    """The first address."""
    owner: str
    version: int


@dataclass(frozen=True, slots=True)
class OldReport:
    """The parts of a report that a migration needs."""

    name: str
    """The peer name: a MAC address."""
    nickname: str
    port: int
    targets: tuple[str, ...]
    is_encrypted: bool
    has_discovery: bool
    trusted: tuple[str, ...]
    """CIDRs."""
    universe: str
    """The allocation range as a CIDR; empty if IPAM is off."""
    subnet: str
    """The default subnet."""
    domain: str
    """Empty if DNS is off."""
    ttl_s: int
    entries: tuple[DnsEntry, ...]
    peers: tuple[OldPeer, ...]
    """Those that are connected or own addresses, including this one, but without gateways."""
    gateways: tuple[str, ...]
    """The peer names of migration gateways."""
    connections: tuple[Connection, ...]
    """Of all connected peers."""
    ring: tuple[RingEntry, ...]
    seeded_differently: tuple[str, ...]
    """The addresses of this router's connections that have failed with `SEEDED_DIFFERENTLY`."""

    @property
    def has_ring(self) -> bool:
        """Whether the routers have divided the allocation range."""
        return any(peer.ranges for peer in self.peers)

    @property
    def ranges(self) -> tuple[Range, ...]:
        """The ranges that this peer owns."""
        return next((peer.ranges for peer in self.peers if peer.name == self.name), ())

    @property
    def own_entries(self) -> tuple[DnsEntry, ...]:
        """The live DNS records that this peer has registered."""
        return tuple(entry for entry in self.entries if entry.origin == self.name and not entry.is_deleted)

    def owner_of(self, address: str) -> OldPeer | None:
        """Return the peer that owns an address; None outside the allocation range."""
        at = address_of(address)
        return next((peer for peer in self.peers if any(lo <= at < hi for lo, hi in peer.ranges)), None)

    def cut_off_from(self, start: str, *, without: str) -> tuple[OldPeer, ...]:
        """Return the connected peers that `start` would not reach once the peer `without` has stopped."""
        links = ((conn.source, conn.target) for conn in self.connections if conn.source != without)
        reached = _reachable(start, links) | {without}
        return tuple(peer for peer in self.peers if peer.is_connected and peer.name not in reached)


def parse_report(report: Any) -> OldReport:  # JSON of any kind
    """Parse a report. Raises: one of `MALFORMED`."""
    router, ipam, dns = report["Router"], report.get("IPAM") or {}, report.get("DNS") or {}
    topology, universe = _topology(router), _cidr(str(ipam.get("Range") or ""))
    ring = ipam.get("Entries") or ()
    return OldReport(
        name=str(router["Name"]),
        nickname=str(router["NickName"]),
        port=int(router["Port"]),
        targets=tuple(map(str, router.get("Targets") or ())),
        is_encrypted=bool(router.get("Encryption")),
        has_discovery=bool(router.get("PeerDiscovery", True)),
        trusted=tuple(map(str, router.get("TrustedSubnets") or ())),
        universe=universe,
        subnet=str(ipam.get("DefaultSubnet") or ""),
        domain=str(dns.get("Domain") or ""),
        ttl_s=int(dns.get("TTL") or 0),
        entries=parse_entries(dns.get("Entries")),
        peers=_peers(topology, ring, universe),
        gateways=tuple(str(peer["Name"]) for peer in topology if peer.get("NickName") == GATEWAY_NICKNAME),
        connections=tuple(_connections(topology)),
        ring=tuple(RingEntry(str(it["Token"]), str(it["Peer"]), int(it.get("Version") or 0)) for it in ring),
        seeded_differently=tuple(
            str(conn["Address"])
            for conn in router.get("Connections") or ()
            if SEEDED_DIFFERENTLY in str(conn.get("Info"))
        ),
    )


def parse_entries(entries: Any) -> tuple[DnsEntry, ...]:  # JSON of any kind
    """Parse the DNS entries of a report. Raises: one of `MALFORMED`."""
    fields = ("Hostname", "Address", "ContainerID", "Origin")
    return tuple(
        DnsEntry(name, address, holder, origin, bool(entry.get("Tombstone")))
        for entry in entries or ()
        for name, address, holder, origin in [[str(entry[field]) for field in fields]]
    )


def _topology(router: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the peers that the router can reach. It lists a stopped one until its next garbage collection."""
    peers = router.get("Peers") or ()
    links = ((str(peer["Name"]), str(conn["Name"])) for peer in peers for conn in peer.get("Connections") or ())
    reached = _reachable(str(router["Name"]), links)
    return [peer for peer in peers if peer["Name"] in reached and peer.get("NickName") != TRANSIENT_NICKNAME]


def _reachable(start: str, links: Iterable[tuple[str, str]]) -> set[str]:
    """Return the peers that can be reached from `start` over directed links, including itself."""
    neighbours: dict[str, set[str]] = {}
    for source, target in links:
        neighbours.setdefault(source, set()).add(target)
    reached, queue = {start}, [start]
    while queue:
        new = neighbours.get(queue.pop(), set()) - reached
        reached |= new
        queue += new
    return reached


def _peers(topology: Iterable[Mapping[str, Any]], ring: Iterable[Mapping[str, Any]], cidr: str) -> tuple[OldPeer, ...]:
    connected = {str(peer["Name"]): str(peer.get("NickName") or "") for peer in topology}
    nicknames, ranges = dict(connected), dict[str, list[Range]]()
    for entry in ring:
        name = str(entry["Peer"])
        nicknames.setdefault(name, str(entry.get("Nickname") or ""))
        ranges.setdefault(name, []).extend(_ranges(str(entry["Token"]), int(entry["Size"]), cidr))
    return tuple(
        OldPeer(name, nickname, name in connected, tuple(sorted(ranges.get(name, ()))))
        for name, nickname in sorted(nicknames.items())
        if nickname != GATEWAY_NICKNAME
    )


def _ranges(token: str, size: int, cidr: str) -> Iterator[Range]:
    """Yield the addresses of a ring entry. The last entry may wrap around the end of the allocation range."""
    network = ipaddress.IPv4Network(cidr)
    start, lo = address_of(str(network.network_address)), address_of(token)
    end = start + network.num_addresses
    if not (start <= lo < end and 0 < size <= network.num_addresses):
        raise ValueError(f"{size} addresses from {token} are not in {cidr}")
    yield lo, min(lo + size, end)
    if lo + size > end:
        yield start, start + lo + size - end


def _connections(topology: Iterable[Mapping[str, Any]]) -> Iterator[Connection]:
    for peer in topology:
        for conn in peer.get("Connections") or ():
            if conn.get("Established"):
                host, _, port = str(conn["Address"]).rpartition(":")
                yield Connection(str(peer["Name"]), str(conn["Name"]), host, int(port) if conn.get("Outbound") else 0)


def _cidr(text: str) -> str:
    """Return a range as a CIDR; earlier versions report its first and last address."""
    first, dash, last = text.partition("-")
    if not dash:
        return text
    (network,) = ipaddress.summarize_address_range(ipaddress.IPv4Address(first), ipaddress.IPv4Address(last))
    return str(network)
