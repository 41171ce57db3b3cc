"""Diverts a container's DNS queries to sockets of our DNS server, with one nftables table in its network namespace.

    table ip weave-dns-UDP_PORT {
        flags owner
        set closed { type ipv4_addr; flags dynamic }
        chain output {
            type route hook output priority raw
            (ICMP port unreachable for UDP_PORT, or a refusal from TCP_PORT) add @closed { ADDRESS }
            th dport 53 ip daddr @closed accept
            ip daddr ADDRESS ip saddr != 127.0.0.12 udp dport 53 notrack ip daddr set 127.0.0.11 udp dport set UDP_PORT
            ip saddr 127.0.0.11 udp sport UDP_PORT notrack ip saddr set ADDRESS udp sport set 53
            (the same two rules for TCP)
        }
    }

`notrack` bypasses Docker's own DNAT rules. Of several such tables the newest comes first, so a new DNS server takes
over while the old one finishes its queries.

A *sealed* relay forwards nothing, and its table also drops whatever would reach Docker's embedded server past it: at
that server's own port, or from 127.0.0.12. If the host's resolver is on loopback, as systemd-resolved is, Docker
forwards queries from the host's namespace, where no policy sees them.

The table never outlasts the sockets. The kernel deletes it with the netlink socket that owns it, which is why the `nft`
command cannot be used. Before Linux 5.12 tables have no owner: there, the first query that finds the port closed
disables the table, and the resolver's retry gets through.

Recent kernels refuse to rewrite packets in a namespace that belongs to a user namespace, as with Docker's userns-remap.
There the table uses DNAT. That is the second choice, because conntrack keeps sending the queries of a long-lived client
socket to a port that has been closed.

Source: linux/netfilter/nf_tables.h.
"""

import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Callable
from typing import NamedTuple

from core.defaults import DNS_PORT, DNS_RELAY_SOURCE, DOCKER_DNS_SERVER
from datapath.firewall import hooks
from datapath.firewall.nftables_netlink import FAMILIES, NFT_TABLE, NFTABLES, delete_table, transaction
from datapath.netlink import client
from datapath.netns import is_own, opened, run_in

SIOCGIFFLAGS, SIOCSIFFLAGS, IFF_UP, INTERFACE_FLAGS = 0x8913, 0x8914, 0x1, struct.Struct("16sH22x")
PREFIX, CLOSED = "weave-dns-", "closed"
NETLINK_NETFILTER = 12
NEW_TABLE, GET_TABLE, NEW_CHAIN, NEW_RULE, NEW_SET = 0, 1, 3, 6, 9
OWNER, DYNAMIC, APPEND, NESTED = 0x2, 0x20, 0x800, 0x8000
"""Flags of a table, a set, a message and an attribute."""
GET_FLOW, DELETE_FLOW = 0x101, 0x102
OUTPUT, DROP, ACCEPT, IPV4_ADDRESS_TYPE = 3, 0, 1, 7
CT_STATE, UNTRACKED = 0, struct.pack("=I", 1 << 6)
VERDICT, REGISTER, PORT_REGISTER = 0, 1, 2
ICMP, TCP, UDP = b"\x01", b"\x06", b"\x11"
NETWORK, TRANSPORT = 1, 2
Field = tuple[int, int]
"""A header and an offset in it."""
PROTOCOL, SOURCE, DESTINATION = (NETWORK, 9), (NETWORK, 12), (NETWORK, 16)
SOURCE_PORT, DESTINATION_PORT = (TRANSPORT, 0), (TRANSPORT, 2)
TCP_SEQUENCE, TCP_FLAGS, RST_ACK = (TRANSPORT, 4), (TRANSPORT, 13), b"\x14"
ICMP_KIND, ICMP_QUOTED_PORT, PORT_UNREACHABLE = (TRANSPORT, 0), (TRANSPORT, 8 + 20 + 2), b"\3\3"
ICMP_QUOTED_DESTINATION = (TRANSPORT, 8 + 16)
Attributes = dict[int, int | str]
TRANSPORT_CHECKSUM: Attributes = {8: 1}
BOTH_CHECKSUMS: Attributes = {6: 1, 7: 10, 8: 1}
ICMP_CHECKSUM: Attributes = {6: 1, 7: 2}
"""`NFTA_PAYLOAD_CSUM_TYPE`, `_OFFSET` and `_FLAGS`."""
RELAY, PORT_53 = socket.inet_aton(DOCKER_DNS_SERVER), DNS_PORT.to_bytes(2)


class Chain(NamedTuple):
    """A base chain at the output hook, with its encoded rules."""

    name: str
    hook: hooks.Hook
    rules: list[bytes]


def run_in_container[T](netns: str, action: Callable[[], T]) -> T:
    """Return the result of `action` in a container's network namespace, with its loopback interface up.

    Raises: OSError.
    """
    with opened(netns) as fd:
        if is_own(fd):
            raise OSError(errno.EINVAL, "the container uses the host's network")

    def run() -> T:
        # Unlike netlink, reading the flags does not wait for the lock that Docker holds while it moves interfaces.
        with socket.socket() as sock:
            _, flags = INTERFACE_FLAGS.unpack(fcntl.ioctl(sock, SIOCGIFFLAGS, INTERFACE_FLAGS.pack(b"lo", 0)))
            if not flags & IFF_UP:
                fcntl.ioctl(sock, SIOCSIFFLAGS, INTERFACE_FLAGS.pack(b"lo", flags | IFF_UP))
        return action()

    return run_in(netns, run)


def divert(address: str, udp_port: int, tcp_port: int, *, is_sealed: bool = False) -> socket.socket:
    """Divert the queries for an address in the calling thread's namespace; return the socket that owns the table.

    Raises: OSError.
    """
    packed, ports = socket.inet_aton(address), (udp_port.to_bytes(2), tcp_port.to_bytes(2))
    owner = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
    seal = _sealing_rules() if is_sealed else []
    try:
        try:
            _install(owner, udp_port, _rewriting_chains(packed, *ports, seal))
        except PermissionError:
            _install(owner, udp_port, _dnat_chains(packed, *ports, seal))
            _forget_flows(packed)
    except OSError:
        owner.close()
        raise
    return owner


def _install(owner: socket.socket, udp_port: int, chains: list[Chain]) -> None:
    """Create the table, with an owner if the kernel supports that. Raises: OSError."""
    try:
        _commit(owner, _table(f"{PREFIX}{udp_port}", chains, OWNER))
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
            raise
        _delete_stale_tables(udp_port)
        _commit(owner, _table(f"{PREFIX}{udp_port}", chains, 0))


def _commit(owner: socket.socket, messages: bytes) -> None:
    """Send a transaction. The kernel processes it during the call, and responds only with errors. Raises: OSError."""
    owner.send(transaction(messages))
    codes = []
    with contextlib.suppress(BlockingIOError):
        while True:
            codes += [
                -struct.unpack_from("=i", body)[0] for _, body in client.messages(owner.recv(client.RECEIVE_SIZE))
            ]
    if any(codes):
        code = next(filter(None, codes))
        raise OSError(code, f"nftables: {os.strerror(code)}")


def _delete_stale_tables(own_port: int) -> None:
    """Delete the tables without an owner whose sockets are gone. Raises: OSError."""
    for body in client.dump(NETLINK_NETFILTER, NFTABLES | GET_TABLE, _header()).bodies:
        name = client.text_of(body[len(_header()) :], NFT_TABLE)
        port = name.removeprefix(PREFIX)
        if name.startswith(PREFIX) and port.isdecimal() and (int(port) == own_port or _is_free(int(port))):
            delete_table("ip", name)


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((DOCKER_DNS_SERVER, port))
        except OSError, OverflowError:
            return False
    return True


def _forget_flows(address: bytes) -> None:
    """Delete the conntrack entries of UDP queries to an address, so that the new DNAT rule applies. Raises: OSError."""
    for body in client.dump(NETLINK_NETFILTER, GET_FLOW, _header()).bodies:
        original = client.value_of(body[len(_header()) :], 1)
        addresses, ports = (client.attributes(client.value_of(original, kind)) for kind in (1, 2))
        if (addresses.get(2), ports.get(1), ports.get(3)) == (address, UDP, PORT_53):
            with contextlib.suppress(FileNotFoundError):
                client.do(NETLINK_NETFILTER, DELETE_FLOW, 0, _header() + _nested(1, original))


def _table(name: str, chains: list[Chain], flags: int) -> bytes:
    """Return the messages that create the table. Attribute numbers are those of `enum nft_*_attributes`."""
    messages = [
        (NEW_TABLE, _attributes({1: name, 2: flags})),
        (NEW_SET, _attributes({1: name, 2: CLOSED, 3: DYNAMIC, 4: IPV4_ADDRESS_TYPE, 5: len(RELAY), 10: 1})),
    ]
    for chain in chains:
        hook = _nested(4, _attributes({1: OUTPUT, 2: chain.hook.priority}))
        messages.append((NEW_CHAIN, _attributes({1: name, 3: chain.name, 7: chain.hook.kind}) + hook))
        messages += [(NEW_RULE, _attributes({1: name, 2: chain.name}) + _nested(4, rule)) for rule in chain.rules]
    return b"".join(
        client.message(NFTABLES | kind, client.REQUEST | client.CREATE | APPEND, _header() + body)
        for kind, body in messages
    )


def _rewriting_chains(address: bytes, udp_port: bytes, tcp_port: bytes, seal: list[bytes]) -> list[Chain]:
    (unreachable, reset), notrack = _close_if_refused(address, udp_port, tcp_port), _expression("notrack", b"")
    # The errors must match what the client has sent, or it would wait for its timeout.
    unreachable += _set(ICMP_QUOTED_DESTINATION, address, ICMP_CHECKSUM) + _set(
        ICMP_QUOTED_PORT, PORT_53, ICMP_CHECKSUM
    )
    rules = [unreachable, reset, _accept_if_closed(), *seal]
    # With Docker's own address, only the ports change.
    to_relay, from_address = (
        (_set(DESTINATION, RELAY, BOTH_CHECKSUMS), _set(SOURCE, address, BOTH_CHECKSUMS))
        if address != RELAY
        else (b"", b"")
    )
    for protocol, port in ((UDP, udp_port), (TCP, tcp_port)):
        response = _is(SOURCE, RELAY) + _is(PROTOCOL, protocol) + _is(SOURCE_PORT, port)
        rules.append(_is_query(address, protocol) + notrack + to_relay + _set(DESTINATION_PORT, port))
        rules.append(response + notrack + from_address + _set(SOURCE_PORT, PORT_53))
    return [Chain("output", hooks.DNS_REWRITE, rules)]


def _dnat_chains(address: bytes, udp_port: bytes, tcp_port: bytes, seal: list[bytes]) -> list[Chain]:
    rules = [_accept_if_closed()]
    dnat = _expression("nat", _attributes({1: 1, 2: FAMILIES["ip"], 3: REGISTER, 5: PORT_REGISTER}))
    for protocol, port in ((UDP, udp_port), (TCP, tcp_port)):
        rules.append(_is_query(address, protocol) + _constant(RELAY) + _constant(port, PORT_REGISTER) + dnat)
    return [
        Chain("output", hooks.DNS_REFUSALS, [*_close_if_refused(address, udp_port, tcp_port), *seal]),
        Chain("divert", hooks.DNS_DNAT, rules),
    ]


def _is_query(address: bytes, protocol: bytes) -> bytes:
    is_not_forwarded = _is(SOURCE, socket.inet_aton(DNS_RELAY_SOURCE), is_negated=True)
    return _is(DESTINATION, address) + is_not_forwarded + _is(PROTOCOL, protocol) + _is(DESTINATION_PORT, PORT_53)


def _close_if_refused(address: bytes, udp_port: bytes, tcp_port: bytes) -> list[bytes]:
    close = _is(SOURCE, RELAY) + _constant(address) + _expression("dynset", _attributes({1: CLOSED, 3: 0, 4: REGISTER}))
    return [
        _is(PROTOCOL, ICMP) + _is(ICMP_KIND, PORT_UNREACHABLE) + _is(ICMP_QUOTED_PORT, udp_port) + close,
        _is(PROTOCOL, TCP) + _is(SOURCE_PORT, tcp_port) + _is(TCP_FLAGS, RST_ACK) + _is(TCP_SEQUENCE, bytes(4)) + close,
    ]


def _accept_if_closed() -> bytes:
    is_closed = _load(DESTINATION, len(RELAY)) + _expression("lookup", _attributes({1: CLOSED, 2: REGISTER}))
    return _is(DESTINATION_PORT, PORT_53) + is_closed + _verdict(ACCEPT)


def _sealing_rules() -> list[bytes]:
    """Return the rules of a sealed relay. A query that a newer table has diverted is untracked, and must pass."""
    is_tracked = _expression("ct", _attributes({1: REGISTER, 2: CT_STATE})) + _equals(UNTRACKED, is_negated=True)
    is_from_forwarder = _is(SOURCE, socket.inet_aton(DNS_RELAY_SOURCE))
    ways_past = (_is(DESTINATION_PORT, PORT_53, is_negated=True), is_from_forwarder)
    return [
        _is(DESTINATION, RELAY) + _is(PROTOCOL, protocol) + is_tracked + way + _verdict(DROP)
        for protocol in (UDP, TCP)
        for way in ways_past
    ]


def _verdict(code: int) -> bytes:
    return _expression("immediate", _attributes({1: VERDICT}) + _nested(2, _nested(2, _attributes({1: code}))))


def _is(field: Field, value: bytes, *, is_negated: bool = False) -> bytes:
    return _load(field, len(value)) + _equals(value, is_negated=is_negated)


def _equals(value: bytes, *, is_negated: bool) -> bytes:
    return _expression("cmp", _attributes({1: REGISTER, 2: int(is_negated)}) + _nested(3, client.attribute(1, value)))


def _load(field: Field, size: int) -> bytes:
    return _expression("payload", _attributes({1: REGISTER, 2: field[0], 3: field[1], 4: size}))


def _set(field: Field, value: bytes, checksums: Attributes = TRANSPORT_CHECKSUM) -> bytes:
    """Overwrite a field, and update the checksums that cover it."""
    write = _attributes({5: REGISTER, 2: field[0], 3: field[1], 4: len(value), **checksums})
    return _constant(value) + _expression("payload", write)


def _constant(value: bytes, register: int = REGISTER) -> bytes:
    return _expression("immediate", _attributes({1: register}) + _nested(2, client.attribute(1, value)))


def _expression(name: str, data: bytes) -> bytes:
    return _nested(1, _attributes({1: name}) + _nested(2, data))


def _attributes(values: Attributes) -> bytes:
    return b"".join(
        client.attribute(kind, f"{value}\0".encode() if isinstance(value, str) else value.to_bytes(4, signed=True))
        for kind, value in values.items()
    )


def _nested(kind: int, data: bytes) -> bytes:
    return client.attribute(kind | NESTED, data)


def _header() -> bytes:
    """Return `struct nfgenmsg`."""
    return bytes((FAMILIES["ip"], 0, 0, 0))
