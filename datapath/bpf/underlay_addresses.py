"""The numbers by which the eBPF programs know the addresses of neighbours.

An IPv4 address is its own number. An IPv6 address gets one in 224.0.0.0/4, where no host can have an address, because
kernels drop what claims to come from a group (RFC 1122 §3.2.1.3). Two maps translate such numbers: `ipv6_numbers` and
`ipv6_addresses`. `Programs` asks for the number of each address that it writes into another map, and calls `forget`
when no next hop uses the address any longer.

The number of an IPv6 address is a hash of it, so an address that is forgotten gets the same number again. If two
addresses have the same hash, the later one gets the next free number.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Iterable, Mapping
from hashlib import blake2b

from datapath.bpf import syscall

NUMBER = struct.Struct("<I")
IPV6_SIZE, ENDS_SIZE = 16, 32
"""Bytes of an IPv6 address, and of `struct ends` in the C source: it begins with the neighbour's address."""
GROUPS, HASH_MASK = 0xE000_0000, 0x0FFF_FFFF
"""The first number for IPv6, and the bits in which these numbers differ. 224.0.0.0 itself is not used for any."""


class UnderlayAddresses:
    """The numbers of addresses, in the maps of the programs."""

    def __init__(self, maps: Mapping[str, int], known: Iterable[tuple[bytes, bytes]]) -> None:
        """`maps` are the descriptors of all maps by name, `known` the entries of `ipv6_addresses`."""
        self._maps = maps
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
            while not hashed or GROUPS | hashed in self._ipv6:
                hashed = hashed + 1 & HASH_MASK
            number = GROUPS | hashed
            syscall.map_update(self._maps["ipv6_addresses"], NUMBER.pack(number), packed.ljust(ENDS_SIZE, b"\0"))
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
