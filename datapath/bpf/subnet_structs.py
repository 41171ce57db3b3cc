"""Converts subnets between CIDR text and the two forms that the eBPF maps use.

`struct prefix` is the key of an LPM trie, and `struct subnet` is a base address with a mask.
"""

import ipaddress
import struct

SUBNET, PREFIX = struct.Struct("<16s16s"), struct.Struct("<I16s")
IPV4_PREFIX = bytes(10) + b"\xff\xff"
"""The prefix of an IPv4-mapped address, which stores IPv4 in a 16-byte field (RFC 4291 §2.5.5.2)."""


def pack_prefix(cidr: str) -> bytes:
    """Return a subnet as a `struct prefix`."""
    network = ipaddress.ip_network(cidr)
    if network.version == 4:
        return PREFIX.pack(96 + network.prefixlen, IPV4_PREFIX + network.network_address.packed)
    return PREFIX.pack(network.prefixlen, network.network_address.packed)


def unpack_prefix(data: bytes) -> str:
    """Return the CIDR of a `struct prefix`."""
    length, address = PREFIX.unpack(data)
    return _cidr(address, length)


def pack_subnet(cidr: str) -> bytes:
    """Return a subnet as a `struct subnet`."""
    length, address = PREFIX.unpack(pack_prefix(cidr))
    return SUBNET.pack(address, ((1 << length) - 1 << (128 - length)).to_bytes(16, "big"))


def unpack_subnet(data: bytes, offset: int) -> str:
    """Return the CIDR of the `struct subnet` at an offset."""
    base, mask = SUBNET.unpack_from(data, offset)
    return _cidr(base, int.from_bytes(mask, "big").bit_count())


def _cidr(address: bytes, length: int) -> str:
    if address.startswith(IPV4_PREFIX):
        return f"{ipaddress.IPv4Address(address[12:])}/{length - 96}"
    return f"{ipaddress.IPv6Address(address)}/{length}"
