"""Builds the packets of probes, and finds a probe's mark in what a socket has received."""

import socket
import struct

from datapath.devices.gratuitous_arp import checksum
from tests.kernel.agents.spoofed_frames import ARP, IPV4, IPV6, VLAN, mac_bytes

UNPUBLISHED, PUBLISHED, EXPORTED, DNS = SERVER_PORTS = (80, 81, 82, 53)
"""The ports on which all endpoints listen. Hosts forward other ports to the second and the third."""
TCP, UDP, ICMP, ICMPV6 = socket.IPPROTO_TCP, socket.IPPROTO_UDP, socket.IPPROTO_ICMP, socket.IPPROTO_ICMPV6
ECHO_REQUESTS = {ICMP: 8, ICMPV6: 128}
SYN = 0x02
ARP_EXPERIMENT = 24
"""Linux ignores this operation (RFC 5494), so it changes no neighbour entry."""


def ip_packet(source: str, destination: str, protocol: int, ports: tuple[int, int], payload: bytes) -> bytes:
    """Return an EtherType with a SYN, a datagram or an echo request. The payload has an even length."""
    family = socket.AF_INET6 if ":" in source else socket.AF_INET
    addresses = socket.inet_pton(family, source) + socket.inet_pton(family, destination)
    if protocol == TCP:
        before, after = struct.pack("!HHIIBBH", *ports, 1, 0, 0x50, SYN, 1024), bytes(2) + payload
    elif protocol == UDP:
        before, after = struct.pack("!HHH", *ports, 8 + len(payload)), payload
    else:
        before, after = bytes((ECHO_REQUESTS[protocol], 0)), struct.pack("!HH", ports[0], 1) + payload
    size = len(before) + 2 + len(after)
    pseudo_header = b"" if protocol == ICMP else addresses + struct.pack("!HH", protocol, size)
    segment = before + (checksum(pseudo_header + before + after) or 0xFFFF).to_bytes(2) + after
    if family == socket.AF_INET6:
        return struct.pack("!HIHBB", IPV6, 6 << 28, size, protocol, 64) + addresses + segment
    header = struct.pack("!BxH4xBB", 0x45, 20 + size, 64, protocol)
    return IPV4.to_bytes(2) + header + checksum(header + addresses).to_bytes(2) + addresses + segment


def echo_request(payload: bytes) -> bytes:
    """Return an ICMP message for a raw IPv4 socket."""
    return ipv4_payload(ip_packet("0.0.0.0", "0.0.0.0", ICMP, (1, 0), payload)[2:])


def tagged(vlan: int, content: bytes) -> bytes:
    return struct.pack("!HH", VLAN, vlan) + content


def arp_message(source_mac: str, source: str, target: str, payload: bytes) -> bytes:
    """Return an EtherType with an ARP message whose padding is a payload."""
    header = struct.pack("!HHHBBH", ARP, 1, IPV4, 6, 4, ARP_EXPERIMENT)
    return header + mac_bytes(source_mac) + socket.inet_aton(source) + bytes(6) + socket.inet_aton(target) + payload


def frame(source_mac: str, destination_mac: str, content: bytes) -> bytes:
    return mac_bytes(destination_mac) + mac_bytes(source_mac) + content


def dns_query(label: bytes) -> bytes:
    """Return a query for the IPv4 address of LABEL.example."""
    return b"id\1\0\0\1" + bytes(6) + bytes((len(label),)) + label + b"\7example\0\0\1\0\1"


def dns_refusal(query: bytes) -> bytes:
    """Return the response that the name does not exist."""
    return query[:2] + b"\x81\x83" + query[4:]


def is_request(protocol: int, segment: bytes) -> bool:
    """Return whether the payload of an IP packet can be a probe. Replies, errors and tunnels also contain marks."""
    if protocol in ECHO_REQUESTS:
        return segment[0] == ECHO_REQUESTS[protocol]
    return protocol in (TCP, UDP) and int.from_bytes(segment[2:4]) in SERVER_PORTS


def is_request_frame(data: bytes) -> bool:
    """Do the same for a frame whose VLAN tag the kernel has removed."""
    ethertype, packet = int.from_bytes(data[12:14]), data[14:]
    if ethertype == IPV4:
        return is_request(packet[9], ipv4_payload(packet))
    return ethertype != IPV6 or is_request(packet[6], packet[40:])


def ipv4_payload(packet: bytes) -> bytes:
    return packet[4 * (packet[0] & 0xF) :]
