"""Describes the packets of weavenet's connections as each netfilter hook sees them. It performs no I/O."""

from dataclasses import dataclass, replace

from datapath.checks.host_firewall.decision import ALL_PRIORITIES, Path, Step
from datapath.checks.host_firewall.rules import PROTOCOLS, STATES, TCP_FLAGS, Field, Packet, address_range, exactly
from datapath.firewall import hooks

FIRST, END = ALL_PRIORITIES.start, ALL_PRIORITIES.stop
CONNTRACK, DNAT, SNAT = -200, -100, 100
"""The priorities at which the kernel tracks and translates. A NAT chain's priority only orders it among NAT chains."""
CONNTRACK_FIELDS = (Field.STATE, Field.IS_DNAT, Field.ORIGINAL_PORT, Field.ORIGINAL_DESTINATION)
ANY_HOST = {4: ("1.0.0.0-126.255.255.255", "128.0.0.0-223.255.255.255"), 6: ("2000::/3", "fc00::/7")}
PUBLIC_HOSTS = {
    4: (
        *("1.0.0.0-9.255.255.255", "11.0.0.0-100.63.255.255", "100.128.0.0-126.255.255.255"),
        *("128.0.0.0-169.253.255.255", "169.255.0.0-172.15.255.255", "172.32.0.0-192.167.255.255"),
        "192.169.0.0-223.255.255.255",
    ),
    6: ("2000::/3",),
}
"""`ANY_HOST` without the private, shared and link-local ranges. Source: RFC 1918, 6598, 3927 and 4193."""
EPHEMERAL_PORTS, UNPRIVILEGED_PORTS, ALL_PORTS = range(32768, 65536), range(1024, 65536), range(1, 65536)
SYN, ACK = TCP_FLAGS["syn"], TCP_FLAGS["ack"]


@dataclass(frozen=True, slots=True)
class Side:
    """The client or the server of a connection."""

    interface: str | None
    """The interface behind which it is; empty for this host, and None if unknown."""
    addresses: tuple[str, ...] = ()
    """Its possible addresses or subnets; empty for any unicast address."""
    ports: range = ALL_PORTS


@dataclass(frozen=True, slots=True)
class Connection:
    """A connection to, from or through this host."""

    version: int
    protocols: tuple[str, ...]
    client: Side
    server: Side

    def packets(self) -> tuple[Packet, Packet, Packet]:
        """Return the client's first packet, the server's reply, and the client's next packet."""
        return (
            self._packet(self.client, self.server, "new", SYN),
            self._packet(self.server, self.client, "established", SYN | ACK),
            self._packet(self.client, self.server, "established", ACK),
        )

    def _packet(self, sender: Side, receiver: Side, state: str, flags: int) -> Packet:
        interfaces = {Field.IN_INTERFACE: sender.interface, Field.OUT_INTERFACE: receiver.interface}
        return {
            **{field: (name,) for field, name in interfaces.items() if name is not None},
            Field.VERSION: exactly(self.version),
            Field.PROTOCOL: tuple(exactly(PROTOCOLS[name])[0] for name in self.protocols),
            Field.SOURCE: self._addresses(sender),
            Field.DESTINATION: self._addresses(receiver),
            Field.SOURCE_PORT: (sender.ports,),
            Field.DESTINATION_PORT: (receiver.ports,),
            Field.TCP_FLAGS: exactly(flags),
            Field.DESTINATION_TYPE: ("local" if receiver.interface == "" else "unicast",),
            Field.PACKET_TYPE: ("host",),
            Field.HAS_REVERSE_PATH: exactly(True),
            Field.IS_BRIDGED: exactly(False),
            Field.MARK: exactly(0),
            Field.STATE: exactly(STATES[state]),
            Field.IS_DNAT: exactly(False),
            Field.ORIGINAL_PORT: (self.server.ports,),
            Field.ORIGINAL_DESTINATION: self._addresses(self.server),
        }

    def _addresses(self, side: Side) -> tuple[range, ...]:
        return tuple(map(address_range, side.addresses or ANY_HOST[self.version]))


def inbound(connection: Connection) -> tuple[Path, ...]:
    """Return the paths of a connection to this host."""
    first, reply, later = connection.packets()
    return _received(first, first, ALL_PRIORITIES), _sent(reply, reply), _received(later, later)


def outbound(connection: Connection) -> tuple[Path, ...]:
    """Return the paths of a connection from this host."""
    first, reply, later = connection.packets()
    return _sent(first, first), _received(reply, reply), _sent(later, later)


def tunnel(connection: Connection) -> tuple[Path, ...]:
    """Return the paths of VXLAN, in which each host sends to the other's port, and conntrack sees no replies."""
    peer, host = connection.client, connection.server
    back = replace(connection, client=replace(host, ports=peer.ports), server=replace(peer, ports=host.ports))
    received, sent = connection.packets()[0], back.packets()[0]
    return _received(received, received, ALL_PRIORITIES), _sent(sent, sent)


def translated(connection: Connection, endpoint: Side, *, masquerade: str, mark: int) -> tuple[Path, ...]:
    """Return the paths of a connection to this host that a service forwards to `endpoint`.

    The endpoint sees the address `masquerade` as its client. `mark` has the bits that our forward chain sets.
    """
    first_in = connection.packets()[0]
    original = {field: first_in[field] for field in (Field.ORIGINAL_PORT, Field.ORIGINAL_DESTINATION)}
    tracked = {Field.IS_DNAT: exactly(True), **original}

    def packets(client: Side, server: Side) -> list[Packet]:
        return [{**packet, **tracked} for packet in replace(connection, client=client, server=server).packets()]

    _, reply_out, later_in = packets(connection.client, connection.server)
    first, reply, later = packets(connection.client, endpoint)
    first_out, reply_in, later_out = packets(Side("", (masquerade,), connection.client.ports), endpoint)
    earlier_nat = range(FIRST, hooks.SERVICES_EXPORTS.priority)
    if endpoint.interface == "":
        return _received(first_in, first, earlier_nat), _sent(reply, reply_out), _received(later_in, later)
    return (
        _prerouting(first_in, first, earlier_nat) + _forward(first, mark) + _postrouting(first, first_out),
        _prerouting(reply_in, reply) + _forward(reply, mark) + _postrouting(reply, reply_out),
        _prerouting(later_in, later) + _forward(later, mark) + _postrouting(later, later_out),
    )


def routed(connection: Connection, mark: int) -> tuple[Path, ...]:
    """Return the paths of a routed connection through the forward hook alone."""
    return tuple(_forward(packet, mark) for packet in connection.packets())


def bridged(bridge: str, version: int, mark: int = 0) -> tuple[Path, ...]:
    """Return the path of a new TCP or UDP packet between two ports of a bridge, if br_netfilter is enabled."""
    packet: Packet = {
        Field.VERSION: exactly(version),
        Field.PROTOCOL: (*exactly(PROTOCOLS["tcp"]), *exactly(PROTOCOLS["udp"])),
        Field.IN_INTERFACE: (bridge,),
        Field.OUT_INTERFACE: (bridge,),
        Field.IS_BRIDGED: exactly(True),
        Field.IS_DNAT: exactly(False),
        Field.STATE: exactly(STATES["new"]),
        Field.MARK: exactly(0),
    }
    return (_forward(packet, mark),)


def _received(before: Packet, after: Packet, nat_priorities: range = range(0)) -> Path:
    return (*_prerouting(before, after, nat_priorities), Step("input", after))


def _sent(before: Packet, after: Packet) -> Path:
    return (
        Step("output", _without(before, *CONNTRACK_FIELDS), range(FIRST, CONNTRACK + 1)),
        Step("output", before, range(CONNTRACK + 1, END)),
        *_postrouting(before, after),
    )


def _prerouting(before: Packet, after: Packet, nat_priorities: range = range(0)) -> Path:
    """Return the steps of a packet before and after DNAT. NAT chains see only a connection's first packet."""
    before, after = ({**packet, Field.OUT_INTERFACE: ("",)} for packet in (before, after))
    untracked = _without(before, *CONNTRACK_FIELDS)
    return (
        Step("ingress", _without(untracked, Field.IN_INTERFACE)),
        Step("prerouting", untracked, range(FIRST, CONNTRACK + 1), needs_conntrack=before != after),
        Step("prerouting", before, range(CONNTRACK + 1, DNAT)),
        Step("prerouting", before, nat_priorities, is_nat=True),
        Step("prerouting", _either(before, after), range(DNAT, DNAT + 1)),
        Step("prerouting", after, range(DNAT + 1, END)),
    )


def _forward(packet: Packet, mark: int) -> Path:
    marked = {**packet, Field.MARK: exactly(mark)}
    return (
        Step("forward", packet, range(FIRST, hooks.MARK.priority)),
        Step("forward", _either(packet, marked), range(hooks.MARK.priority, hooks.MARK.priority + 1)),
        Step("forward", marked, range(hooks.MARK.priority + 1, hooks.UNMARK.priority), own_mark=mark),
        Step("forward", _either(packet, marked), range(hooks.UNMARK.priority, END)),
    )


def _postrouting(before: Packet, after: Packet) -> Path:
    """Return the steps of a packet before and after source NAT."""
    return (
        Step("postrouting", before, range(FIRST, SNAT)),
        Step("postrouting", _either(before, after), range(SNAT, END)),
        Step("egress", _without(after, Field.IN_INTERFACE, Field.OUT_INTERFACE)),
    )


def _either(one: Packet, other: Packet) -> Packet:
    """Return a packet that may be either of two, because the order of chains with equal priority is undefined."""
    return {field: tuple(dict.fromkeys(one[field] + other[field])) for field in one if field in other}


def _without(packet: Packet, *fields: Field) -> Packet:
    return {field: values for field, values in packet.items() if field not in fields}
