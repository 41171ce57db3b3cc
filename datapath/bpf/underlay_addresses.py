"""Maps the underlay addresses of neighbours to the 32-bit numbers that the eBPF programs use.

An IPv4 address is its own number. An IPv6 address gets a number in the multicast range 224.0.0.0/4. Such a number
cannot collide with a host's IPv4 address, because kernels drop packets with a multicast source (RFC 1122 §3.2.1.3). The
number is a hash of the IPv6 address, so an address that is forgotten and added again gets the same number. Hash
collisions are resolved by linear probing.

The eBPF maps `ipv6_numbers` and `ipv6_addresses` translate in both directions. `Programs` calls `number` for each
address that it writes into any other map, and `forget` when no next hop uses the address any more.
"""

import ipaddress
import socket
import struct
from collections.abc import Iterable, Mapping
from hashlib import blake2b

from datapath.bpf import syscall

NUMBER = struct.Struct("<I")
IPV6_SIZE, ENDS_SIZE = 16, 32
"""Bytes of an IPv6 address, and of `struct ends` in the C source: it begins with the neighbour's address."""
MULTICAST_BASE, HASH_MASK = 0xE000_0000, 0x0FFF_FFFF
"""The first number for IPv6, and the bits in which these numbers differ. 224.0.0.0 itself is not used for any."""


class UnderlayAddresses:
    """The numbers of addresses, in the maps of the programs."""

    def __init__(self, maps: Mapping[str, int], known: Iterable[tuple[bytes, bytes]], listen_address: str) -> None:
        """`maps` are the descriptors of all maps by name, `known` the entries of `ipv6_addresses`.

        `listen_address` is the value of `--host`: the source address for a neighbour until its first probe arrives.
        """
        self._maps = maps
        self._first_ipv6_source = _source(listen_address, 6)
        self.first_ipv4_source = _source(listen_address, 4)[::-1].ljust(NUMBER.size, b"\0")
        """As a value of the map `neighbours`. Zeros leave the source address to the route."""
        self._ipv6: dict[int, str] = {
            NUMBER.unpack(key)[0]: socket.inet_ntop(socket.AF_INET6, value[:IPV6_SIZE]) for key, value in known
        }
        self._numbers = {address: number for number, address in self._ipv6.items()}

    def number(self, address: str) -> int:
        """Return the number of an address. An IPv6 address without one gets it now. Raises: OSError."""
        if ":" not in address:
            return int(ipaddress.IPv4Address(address))
        if address not in self._numbers:
            packed = socket.inet_pton(socket.AF_INET6, address)
            hashed = int.from_bytes(blake2b(packed, digest_size=4).digest(), "big") & HASH_MASK
            while not hashed or MULTICAST_BASE | hashed in self._ipv6:
                hashed = hashed + 1 & HASH_MASK
            number = MULTICAST_BASE | hashed
            ends = (packed + self._first_ipv6_source).ljust(ENDS_SIZE, b"\0")
            syscall.map_update(self._maps["ipv6_addresses"], NUMBER.pack(number), ends)
            syscall.map_update(self._maps["ipv6_numbers"], packed, NUMBER.pack(number))
            self._ipv6[number], self._numbers[address] = address, number
        return self._numbers[address]

    def text(self, number: int) -> str:
        """Return the address that a number stands for."""
        return self._ipv6.get(number) or str(ipaddress.IPv4Address(number))

    def forget(self, address: str) -> None:
        """Free the number of an IPv6 address. Nothing is sent to it any more, nor accepted from it. Raises: OSError."""
        number = self._numbers.pop(address, None)
        if number is not None:
            del self._ipv6[number]
            syscall.map_delete(self._maps["ipv6_numbers"], socket.inet_pton(socket.AF_INET6, address))
            syscall.map_delete(self._maps["ipv6_addresses"], NUMBER.pack(number))


def _source(listen_address: str, version: int) -> bytes:
    """Return `--host` in network byte order; empty unless it is of an IP version, and can leave this host."""
    try:
        address = ipaddress.ip_address(listen_address)
    except ValueError:
        return b""
    return address.packed if address.version == version and not address.is_loopback else b""
