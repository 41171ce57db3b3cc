"""UDP and ping. A datagram consists of the step's token, one byte for its role, and a known payload."""

import errno
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from tests.plain_switch.layout import ENDS, GROUP, Port, Via, device_of
from tests.plain_switch.network import NO_ICMP_LIMITS
from tests.plain_switch.observation import Exchange, Observation, Sighting, observed
from tests.plain_switch.stage import (
    FAMILY,
    IP_PKTINFO,
    IP_RECVERR,
    IPV6_RECVERR,
    LEVEL,
    PAYLOAD,
    TOKEN_SIZE,
    Binding,
    Client,
    Stage,
)
from tests.plain_switch.steps import BusyCall, Datagram, Multicast, Ping, Push

REQUEST, ANSWER, NOTICE = "request", "answer", "notice"
ROLES = {role[:1].encode(): role for role in (REQUEST, ANSWER, NOTICE)}
HEADER_SIZE = TOKEN_SIZE + 1
RECEIVE_SIZE, ANCILLARY_SIZE = 65_536, 512
TOS = {4: socket.IP_TOS, 6: socket.IPV6_TCLASS}
TTL = {4: socket.IP_TTL, 6: socket.IPV6_HOPLIMIT}
PKTINFO = {4: IP_PKTINFO, 6: socket.IPV6_PKTINFO}
RECVERR = {4: IP_RECVERR, 6: IPV6_RECVERR}
ICMP = {4: socket.IPPROTO_ICMP, 6: socket.IPPROTO_ICMPV6}
ECHO_REQUEST = {4: 8, 6: 128}
ICMP_HEADER_SIZE = 8
DEFAULT_ICMP_RATEMASK = 6168
ICMP_INTERVAL_MS = 40
"""The limit of one ICMP error for each client, in place of Linux's second."""

Ancillary = tuple[int, int, bytes]


def request(stage: Stage, step: Datagram) -> Exchange:
    binding = Binding(step.source, step.version, step.source_port)
    tos = (LEVEL[step.version], TOS[step.version], struct.pack("i", step.tos))
    failures = _send(stage, binding, _datagram(stage, REQUEST, step.size), stage.destination(step, step.port), [tos])
    yield from _receive(stage, failures, lambda sighting: sighting.what != REQUEST)


def push(stage: Stage, step: Push) -> Exchange:
    client = stage.last_clients.get(step.source)
    while client is None:
        yield Observation(is_complete=True)
    failures = _send(stage, client.binding, _datagram(stage, ANSWER, step.size), client.address, [client.ancillary])
    yield from _receive(stage, failures, lambda _: True)


def multicast(stage: Stage, step: Multicast) -> Exchange:
    version, name = step.version, step.source
    group = ENDS[name].subnets[0].broadcast if step.is_broadcast else GROUP[version]
    source = socket.inet_pton(FAMILY[version], stage.network.address_of(name, version))
    ancillary = _sent_from(version, source, stage.network[name].index_of(device_of(name)))
    datagram, destination = _datagram(stage, NOTICE, step.size), (group, stage.port_number(Port.SERVER))
    failures = _send(stage, Binding(name, version, Port.HIGH), datagram, destination, [ancillary])
    yield from _receive(stage, failures, lambda _: False)


def busy_call(stage: Stage, step: BusyCall) -> Exchange:
    """Use up the client's ICMP errors, wait until it is due another one, and see whether a service has taken that."""
    gateway, binding = stage.network[ENDS[step.source].gateway], Binding(step.source, step.version, Port.HIGH)
    empty = stage.destination(replace(step, via=Via.EMPTY_SERVICE), Port.SERVER)
    gateway.sysctl({"ipv4/icmp_ratemask": DEFAULT_ICMP_RATEMASK, "ipv4/icmp_ratelimit": 0})
    try:
        unrelated = bytes(HEADER_SIZE)
        _send(stage, binding, unrelated, empty)
        time.sleep(ICMP_INTERVAL_MS / 1000)
        gateway.sysctl({"ipv4/icmp_ratelimit": ICMP_INTERVAL_MS})
        time.sleep(ICMP_INTERVAL_MS / 2000)
        _send(stage, binding, unrelated, stage.destination(step, Port.SERVER))
        failures = _send(stage, binding, _datagram(stage, REQUEST, HEADER_SIZE), empty)
        yield from _receive(stage, failures, lambda _: True)
    finally:
        gateway.sysctl(NO_ICMP_LIMITS)


def ping(stage: Stage, step: Ping) -> Exchange:
    sightings, data = [], stage.token + PAYLOAD[: step.size]
    with stage.network[step.source].socket(FAMILY[step.version], socket.SOCK_DGRAM, ICMP[step.version]) as sock:
        sock.bind(("", stage.port_number(Port.LOW)))
        header = bytes([ECHO_REQUEST[step.version]]).ljust(ICMP_HEADER_SIZE, b"\0")
        try:
            sock.sendto(header + data, (stage.destination(step, Port.SERVER)[0], 0))
        except OSError as error:
            sightings.append(Sighting(step.source, errno.errorcode[error.errno]))
        while True:
            with suppress(BlockingIOError):
                reply, (source, *_) = sock.recvfrom(RECEIVE_SIZE)
                if reply[ICMP_HEADER_SIZE:].startswith(stage.token):
                    sightings.append(Sighting(step.source, ANSWER if reply.endswith(data) else "damaged", source))
                continue
            yield observed(sightings, is_complete=bool(sightings))


def _datagram(stage: Stage, role: str, size: int) -> bytes:
    return stage.token + role[:1].encode() + PAYLOAD[: size - HEADER_SIZE]


def _sent_from(version: int, source: bytes, index: int = 0) -> Ancillary:
    interface = struct.pack("i", index)
    return LEVEL[version], PKTINFO[version], interface + source + bytes(4) if version == 4 else source + interface


def _send(
    stage: Stage, binding: Binding, data: bytes, destination: tuple[str, int], ancillary: Sequence[Ancillary] = ()
) -> list[Sighting]:
    """Send a datagram, and return the error if that fails."""
    sock = stage.udp[binding]
    # An earlier ICMP error would fail this call.
    sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    try:
        sock.sendmsg([data], ancillary, 0, destination)
    except OSError as error:
        # A veth pair reports a drop on its other end as ENOBUFS. On a cable, the sender would notice nothing.
        return [] if error.errno == errno.ENOBUFS else [Sighting(binding.end, errno.errorcode[error.errno])]
    return []


def _receive(stage: Stage, sightings: list[Sighting], is_last: Callable[[Sighting], bool]) -> Exchange:
    poll, bindings = select.poll(), {sock.fileno(): binding for binding, sock in stage.udp.items()}
    for fd in bindings:
        poll.register(fd, select.POLLIN)
    while True:
        while ready := poll.poll(0):
            for fd, events in ready:
                sightings += (_read_error if events & select.POLLERR else _read_datagram)(stage, bindings[fd])
        yield observed(sightings, is_complete=any(map(is_last, sightings)))


def _read_error(stage: Stage, binding: Binding) -> Iterator[Sighting]:
    sock = stage.udp[binding]
    try:
        data, ancillary, _, (destination, *_) = sock.recvmsg(RECEIVE_SIZE, ANCILLARY_SIZE, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return
    (number,) = struct.unpack_from("I", next(value for _, kind, value in ancillary if kind == RECVERR[binding.version]))
    if data.startswith(stage.token):
        yield Sighting(binding.end, errno.errorcode[number], destination, binding.port)


def _read_datagram(stage: Stage, binding: Binding) -> Iterator[Sighting]:
    """Read a datagram, and answer it if it is a request."""
    version = binding.version
    try:
        data, ancillary, _, source = stage.udp[binding].recvmsg(RECEIVE_SIZE, ANCILLARY_SIZE)
    except OSError:
        # The datagram had a wrong checksum, or an ICMP error has just arrived, which is in the error queue too.
        return
    if not data.startswith(stage.token):
        return
    values = {kind: value for _, kind, value in ancillary}
    role = ROLES[data[TOKEN_SIZE:HEADER_SIZE]] if PAYLOAD.startswith(data[HEADER_SIZE:]) else "damaged"
    tos, ttl = (int.from_bytes(values[option[version]], "little") for option in (TOS, TTL))
    yield Sighting(binding.end, role, source[0], binding.port, len(data), tos, ttl)
    if role == REQUEST:
        asked = values[PKTINFO[version]][8:] if version == 4 else values[PKTINFO[version]][:16]
        stage.last_clients[binding.end] = client = Client(binding, source[:2], _sent_from(version, asked))
        yield from _send(stage, binding, _datagram(stage, ANSWER, len(data)), client.address, [client.ancillary])
