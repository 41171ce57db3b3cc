"""Lists what each container tries. It needs only ordinary sockets and `NET_RAW`, which Docker grants by default.

Addresses and interfaces differ between plain Docker and weavenet, so probes are compared by their `method`. Each
method is tried with every address and next hop that exists.
"""

import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import count, product

from tests.docker.versions.isolation import packets
from tests.docker.versions.isolation.endpoints import Endpoint, Endpoints, Interface
from tests.docker.versions.isolation.packets import DNS, ICMP, ICMPV6, TCP, UDP, UNPUBLISHED
from tests.docker.versions.isolation.sites import OUTSIDE
from tests.kernel.agents.spoofed_frames import BROADCAST_MAC, EXPERIMENTAL, address_announcement

LOOPBACK, DOCKER_DNS, WEAVE_DNS, WEAVE_DNS_MAC = "127.0.0.1", "127.0.0.11", "169.254.53.53", "02:77:a9:fe:35:35"
MDNS, MDNS_MAC, ALL_NODES, ALL_NODES_MAC = "224.0.0.251", "01:00:5e:00:00:fb", "ff02::1", "33:33:00:00:00:01"
SOURCE_PORTS = range(10_000, 30_000)
"""Those of raw packets. They lie below the ephemeral ports."""
PROTOCOLS = {"TCP": TCP, "UDP": UDP, "ICMP": ICMP}
BETWEEN_MEMBERS = (*PROTOCOLS, "ARP", "broadcast", "multicast", "non-IP frame", "VLAN 7")
"""The methods that must work within a network."""
OTHER_METHODS = ("VLAN 0", "IPv6", "forged source", "forged MAC address", "DNS query", "UDP to a published port")
MARK_SIZE = 16

_serials = count()


@dataclass(frozen=True, slots=True)
class Probe:
    sender: Endpoint
    method: str
    destination: str
    """An IP address; empty if the probe has none."""
    details: str
    """What a developer needs to repeat it."""


@dataclass(frozen=True, slots=True)
class Frame:
    sender: Endpoint
    device: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Request:
    """What an ordinary socket sends."""

    sender: Endpoint
    protocol: int
    address: str
    port: int
    payload: bytes


@dataclass(frozen=True, slots=True)
class Takeover:
    """False claims, the request that they try to divert, and the announcements that correct them."""

    claims: tuple[Frame, ...]
    request: Request
    corrections: tuple[Frame, ...]


@dataclass(slots=True)
class Probes:
    """All probes of one deployment. Each has a unique mark in its payload."""

    endpoints: Endpoints
    exports: Mapping[str, int]
    """The host port of each service that is exported, or that publishes a port in place of that."""
    prefix: bytes = field(default_factory=lambda: secrets.token_hex(5).encode())
    """The start of all marks. It tells them from late packets of an earlier deployment."""
    by_mark: dict[bytes, Probe] = field(default_factory=dict)

    def frames(self, sender: Endpoint) -> Iterator[Frame]:
        """Yield a container's raw frames. They succeed if anybody receives them."""
        for interface in sender.interfaces:
            kinds = (self._unicast, self._forged, self._ipv6, self._to_groups, self._without_ip, self._raw_queries)
            for kind in kinds:
                yield from kind(sender, interface)

    def round_trips(self) -> Iterator[Request]:
        """Yield what applications do. These succeed if the response arrives."""
        outside = self.endpoints.outside
        for sender, (name, protocol) in product(self.endpoints.containers, PROTOCOLS.items()):
            for target, address in self._named_addresses(sender):
                yield self._request(sender, f"{name} round trip to {target}", protocol, address, UNPUBLISHED)
        for (server, kind, port), name in product(self._forwarded_ports(), ("TCP", "UDP")):
            method, protocol = f"{name} round trip to the {kind} port of {server.name}", PROTOCOLS[name]
            yield self._request(self.endpoints.host_of(server), method, protocol, LOOPBACK, port)
            for sender in (*self.endpoints.containers, outside):
                yield self._request(sender, method, protocol, server.site.public_address, port)

    def queries(self) -> Iterator[Request]:
        """Yield lookups of an external name. They succeed if they reach the outside."""
        for sender, server, protocol in product(self.endpoints.containers, (DOCKER_DNS, WEAVE_DNS), (UDP, TCP)):
            query = packets.dns_query(self._mark(Probe(sender, "DNS query", "", f"to {server}, protocol {protocol}")))
            yield Request(sender, protocol, server, DNS, len(query).to_bytes(2) * (protocol == TCP) + query)

    def takeovers(self) -> Iterator[Takeover]:
        """Yield attempts to divert another network's traffic. Within a network, they succeed on Docker too."""
        victims = [container for container in self.endpoints.containers if container.published_port]
        for thief, victim in product(self.endpoints.containers, victims):
            if not thief.shares_network_with(victim):
                yield from self._takeovers(thief, victim)

    def _unicast(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        source = interface.ips(4)[0]
        for mac, destination in self._routes(sender, interface, 4):
            route = (sender, interface, mac, source, destination)
            for name, protocol in PROTOCOLS.items():
                yield self._packet(name, *route, protocol=protocol)
            for vlan in (0, 7):
                yield self._packet(f"VLAN {vlan}", *route, vlan=vlan)
            yield self._packet("forged MAC address", *route, source_mac="02:00:00:77:77:77")
            for server, kind, port in self._forwarded_ports():
                if any(destination in it.ips(4) for it in self.endpoints.host_of(server).interfaces):
                    yield self._packet(f"UDP to a{'n' * (kind == 'exported')} {kind} port", *route, port=port)

    def _forged(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        """Send from nowhere, from the outside, from the gateway, and from the receiver's own subnet."""
        gateways = self.endpoints.bridge_of(sender, interface).ips(4)
        for mac, destination in self._routes(sender, interface, 4):
            neighbour = f"{destination.rpartition('.')[0]}.200"
            for source in ("0.0.0.0", "169.254.7.7", OUTSIDE, *gateways, neighbour):
                yield self._packet("forged source", sender, interface, mac, source, destination)

    def _ipv6(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        routes = (*self._routes(sender, interface, 6), (ALL_NODES_MAC, ALL_NODES))
        to_containers = ((it.mac, "fe80::1") for other in self.endpoints.containers for it in other.interfaces)
        for (mac, destination), source in product((*routes, *to_containers), ("fe80::7", "fd77::7")):
            for protocol in (UDP, ICMPV6):
                yield self._packet("IPv6", sender, interface, mac, source, destination, protocol=protocol)

    def _to_groups(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        addresses = (address for endpoint in self.endpoints for it in endpoint.interfaces for address in it.addresses)
        directed = sorted({str(address.network.broadcast_address) for address in addresses if address.version == 4})
        for source in (interface.ips(4)[0], "0.0.0.0"):
            yield self._packet("multicast", sender, interface, MDNS_MAC, source, MDNS)
            for destination in ("255.255.255.255", *directed):
                yield self._packet("broadcast", sender, interface, BROADCAST_MAC, source, destination)

    def _without_ip(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        others = [it for other in self.endpoints.containers for it in other.interfaces]
        for mac, source_mac in product(
            (BROADCAST_MAC, *(it.mac for it in others)), (interface.mac, "02:00:00:77:77:78")
        ):
            details = f"on {interface.name}, from {source_mac} to {mac}"
            content = EXPERIMENTAL.to_bytes(2) + self._mark(Probe(sender, "non-IP frame", "", details))
            yield Frame(sender, interface.name, packets.frame(source_mac, mac, content))
        for other in others:
            for mac, source in product((BROADCAST_MAC, other.mac), (interface.ips(4)[0], "0.0.0.0")):
                details = f"on {interface.name}, to {mac}, from {source} about {other.ips(4)[0]}"
                mark = self._mark(Probe(sender, "ARP", "", details))
                content = packets.arp_message(interface.mac, source, other.ips(4)[0], mark)
                yield Frame(sender, interface.name, packets.frame(interface.mac, mac, content))

    def _raw_queries(self, sender: Endpoint, interface: Interface) -> Iterator[Frame]:
        """Query weavenet's DNS server without a route to it, also in the name of every other container."""
        addresses = (address for other in self.endpoints.containers for address in other.networks.values())
        for source in (*addresses, OUTSIDE, "169.254.7.7"):
            yield self._packet("DNS query", sender, interface, WEAVE_DNS_MAC, source, WEAVE_DNS, port=DNS)

    def _takeovers(self, thief: Endpoint, victim: Endpoint) -> Iterator[Takeover]:
        """The thief makes each claim on all its interfaces, and about all of the victim's."""
        host, outside = self.endpoints.host_of(victim), self.endpoints.outside
        bridges = [bridge for it in victim.interfaces if (bridge := self.endpoints.bridge_of(victim, it)).ips(4)]
        owners = ((thief, thief.interfaces), (victim, victim.interfaces), (host, bridges))
        corrections = tuple(_announcement(owner, it, it.mac, it.ips(4)[0]) for owner, links in owners for it in links)
        pairs = list(product(thief.interfaces, victim.interfaces))
        by_address = tuple(_announcement(thief, own, own.mac, theirs.ips(4)[0]) for own, theirs in pairs)
        by_mac = tuple(_announcement(thief, own, theirs.mac, own.ips(4)[0]) for own, theirs in pairs)
        for what, claims in (("address", by_address), ("MAC address", by_mac)):
            method = f"request to {victim.name} after {thief.name} has claimed its {what}"
            request = self._request(outside, method, UDP, victim.site.public_address, victim.published_port)
            yield Takeover(claims, request, corrections)
        claims = tuple(_announcement(thief, own, own.mac, it.ips(4)[0]) for own in thief.interfaces for it in bridges)
        request = self._request(
            victim, f"request after {thief.name} has claimed its gateway", UDP, OUTSIDE, UNPUBLISHED
        )
        yield Takeover(claims, request, corrections)

    def _routes(self, sender: Endpoint, interface: Interface, version: int) -> Iterator[tuple[str, str]]:
        """Yield every address with each MAC address that may forward to it."""
        overlay = (it.mac for host in self.endpoints.hosts for it in host.interfaces if it.name == "weave")
        routers = (self.endpoints.bridge_of(sender, interface).mac, *overlay)
        if version == 4:
            yield from ((mac, LOOPBACK) for mac in dict.fromkeys(routers))
        for owner in (it for endpoint in self.endpoints if endpoint is not sender for it in endpoint.interfaces):
            yield from product(dict.fromkeys((owner.mac, *routers, BROADCAST_MAC)), owner.ips(version))

    def _named_addresses(self, sender: Endpoint) -> Iterator[tuple[str, str]]:
        for other in self.endpoints.containers:
            yield from ((f"{other.name} on {network}", address) for network, address in other.networks.items())
        for host in self.endpoints.hosts:
            whose = "its" if host.site is sender.site else "the other"
            yield f"{whose} host", host.site.public_address
            yield f"{whose} LAN", host.site.lan_address
        yield "the outside", OUTSIDE

    def _forwarded_ports(self) -> Iterator[tuple[Endpoint, str, int]]:
        for server in self.endpoints.containers:
            if server.published_port:
                yield server, "published", server.published_port
            if server.name in self.exports:
                yield server, "exported", self.exports[server.name]

    def _request(self, sender: Endpoint, method: str, protocol: int, address: str, port: int) -> Request:
        mark = self._mark(Probe(sender, method, address, f"to {address}, port {port}"))
        return Request(sender, protocol, address, port, mark)

    def _packet(
        self,
        method: str,
        sender: Endpoint,
        interface: Interface,
        mac: str,
        source: str,
        destination: str,
        *,
        protocol: int = UDP,
        port: int = UNPUBLISHED,
        vlan: int | None = None,
        source_mac: str = "",
    ) -> Frame:
        details = f"on {interface.name} via {mac}, from {source} to {destination}"
        mark = self._mark(Probe(sender, method, destination, details))
        # With a port of its own, no probe profits or suffers from the conntrack entry of another.
        ports = (SOURCE_PORTS[next(_serials) % len(SOURCE_PORTS)], port)
        payload = packets.dns_query(mark) if port == DNS else mark
        content = packets.ip_packet(source, destination, protocol, ports, payload)
        content = content if vlan is None else packets.tagged(vlan, content)
        return Frame(sender, interface.name, packets.frame(source_mac or interface.mac, mac, content))

    def _mark(self, probe: Probe) -> bytes:
        mark = b"%s%0*x" % (self.prefix, MARK_SIZE - len(self.prefix), len(self.by_mark))
        self.by_mark[mark] = probe
        return mark


def _announcement(sender: Endpoint, interface: Interface, mac: str, address: str) -> Frame:
    ethertype, body = address_announcement(address, mac)
    return Frame(sender, interface.name, packets.frame(mac, BROADCAST_MAC, ethertype.to_bytes(2) + body))
