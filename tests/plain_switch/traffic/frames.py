"""Raw frames: those of a story, and the announcements of an address that has moved."""

import socket
import struct

from tests.plain_switch.layout import ENDS, EXPOSED, GROUP, ROUTER, Port, mac_of, original_mac
from tests.plain_switch.observation import Exchange, Sighting, observed
from tests.plain_switch.stage import FAMILY, Stage
from tests.plain_switch.steps import EVERYBODY, LINK_LOCAL, NEIGHBOUR_SWITCH, UNSPECIFIED, Content, Frame

GROUP_MACS = {EVERYBODY: "ff:ff:ff:ff:ff:ff", NEIGHBOUR_SWITCH: "01:80:c2:00:00:00"}
ALL_NODES, ALL_NODES_MAC = "ff02::1", "33:33:00:00:00:01"
UNCONFIGURED_SOURCES = {UNSPECIFIED: {4: "0.0.0.0", 6: "::"}, LINK_LOCAL: {4: "169.254.7.7", 6: "fe80::7"}}
WHOLE_LINK = {4: "255.255.255.255", 6: ALL_NODES}
HEADERS = {
    Content.UNKNOWN: "88b7",
    Content.PROBE: "88b5",
    Content.LLC: "0040",
    Content.VLAN: "8100 a007 88b7",
    Content.QINQ: "88a8 0005 8100 0007 88b7",
    Content.PRIORITY: "8100 a000 88b7",
    Content.ARP: "0806",
    Content.IPV4: "0800",
    Content.IPV6: "86dd",
}
"""What follows the MAC addresses."""
BODY_SIZE = 64
SPARE_MAC_SERIAL = 2**24 - 1
ARP_REQUEST, ARP_EXPERIMENT = 1, 24
"""Linux ignores the latter operation (RFC 5494), so it changes no neighbour entry."""
NEIGHBOUR_ADVERTISEMENT, IS_ROUTER, OVERRIDES, TARGET_MAC_OPTION = 136, 0x80, 0x20, b"\2\1"
HOP_LIMIT = 255
SOURCE_PORTS = range(30_000, 40_000)
"""Those of raw datagrams. The UDP server ignores these, because they do not begin with the token."""


def send(stage: Stage, step: Frame) -> Exchange:
    """Report the frame at its target, or at every end if it is for a group. Other receivers are bystanders."""
    destination = GROUP_MACS.get(step.target) or stage.mac_of(step.target)
    frame = _ethernet(destination, _source_mac(stage, step), step.content) + _body(stage, step)
    stage.taps.send(step.source, frame)
    while True:
        sightings = [
            Sighting(capture.receiver, f"frame {capture.data[12:22].hex()} tag {capture.tag}", capture.source)
            for capture in stage.taps.captures()
            if stage.token in capture.data and (capture.is_to_group or capture.receiver == step.target)
        ]
        yield observed(sightings, is_complete=bool(sightings) and step.target in ENDS)


def announce(stage: Stage, name: str, owner: str, seen_from: str = "") -> None:
    """Send a gratuitous ARP request and a neighbour advertisement from an end, for the addresses of `owner`."""
    mac = stage.mac_of(name)
    address = _packed(stage.network.address_of(owner, 4, seen_from), 4)
    arp = _arp(ARP_REQUEST, mac, address, address)
    stage.taps.send(name, _ethernet(GROUP_MACS[EVERYBODY], mac, Content.ARP) + arp)
    if 6 not in ENDS[name].versions:
        return
    address, all_nodes = _packed(stage.network.address_of(owner, 6, seen_from), 6), _packed(ALL_NODES, 6)
    flags = OVERRIDES | (IS_ROUTER if name in (*EXPOSED, ROUTER) else 0)
    rest = struct.pack("!B3x", flags) + address + TARGET_MAC_OPTION + _octets(mac)
    message = _with_checksum(socket.IPPROTO_ICMPV6, address + all_nodes, bytes((NEIGHBOUR_ADVERTISEMENT, 0)), rest)
    packet = _ip_packet(6, socket.IPPROTO_ICMPV6, address, all_nodes, message)
    stage.taps.send(name, _ethernet(ALL_NODES_MAC, mac, Content.IPV6) + packet)


def _source_mac(stage: Stage, step: Frame) -> str:
    if step.target == NEIGHBOUR_SWITCH:
        # Only the twin's other hosts get this frame, so they must learn nothing from it that later steps use.
        return mac_of(step.source, SPARE_MAC_SERIAL)
    return original_mac(step.claimed_mac) if step.claimed_mac else stage.mac_of(step.source)


def _body(stage: Stage, step: Frame) -> bytes:
    text = stage.token.rjust(2 * len(stage.token), b".").ljust(BODY_SIZE, b".")
    if step.content not in (Content.ARP, Content.IPV4, Content.IPV6):
        return text
    version = 6 if step.content == Content.IPV6 else 4
    source, target = (_packed(address, version) for address in _addresses(stage, step, version))
    if step.content == Content.ARP:
        return _arp(ARP_EXPERIMENT, stage.mac_of(step.source), source, target) + text
    source_port = SOURCE_PORTS[stage.step_number % len(SOURCE_PORTS)]
    head = struct.pack("!HHH", source_port, stage.port_number(Port.SERVER), 8 + len(text))
    datagram = _with_checksum(socket.IPPROTO_UDP, source + target, head, text)
    return _ip_packet(version, socket.IPPROTO_UDP, source, target, datagram)


def _addresses(stage: Stage, step: Frame, version: int) -> tuple[str, str]:
    network, sender = stage.network, step.claimed_address or step.source
    if sender in UNCONFIGURED_SOURCES:
        return UNCONFIGURED_SOURCES[sender][version], WHOLE_LINK[version]
    if step.target in ENDS:
        return network.address_of(sender, version, step.target), network.address_of(step.target, version, sender)
    return network.address_of(sender, version), GROUP[version]


def _ethernet(destination: str, source: str, content: Content) -> bytes:
    return _octets(destination) + _octets(source) + bytes.fromhex(HEADERS[content])


def _arp(operation: int, mac: str, sender: bytes, target: bytes) -> bytes:
    return struct.pack("!HHBBH", 1, 0x0800, 6, 4, operation) + _octets(mac) + sender + bytes(6) + target


def _ip_packet(version: int, protocol: int, source: bytes, target: bytes, payload: bytes) -> bytes:
    if version == 6:
        return struct.pack("!IHBB", 6 << 28, len(payload), protocol, HOP_LIMIT) + source + target + payload
    head = struct.pack("!BxH4xBB", 0x45, 20 + len(payload), HOP_LIMIT, protocol)
    return head + _checksum(head + source + target) + source + target + payload


def _with_checksum(protocol: int, addresses: bytes, head: bytes, rest: bytes) -> bytes:
    """Return a UDP datagram or an ICMPv6 message, from what precedes and what follows its checksum."""
    pseudo_header = addresses + struct.pack("!HH", protocol, len(head) + 2 + len(rest))
    return head + _checksum(pseudo_header + head + rest) + rest


def _checksum(data: bytes) -> bytes:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    return (0xFFFF - int.from_bytes(data) % 0xFFFF).to_bytes(2)


def _packed(address: str, version: int) -> bytes:
    return socket.inet_pton(FAMILY[version], address)


def _octets(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
