"""Basic types that the whole project uses (IDs, times, IP addresses and subnets), with their parsing and formatting.

IP addresses are 128-bit integers. IPv4 addresses use the mapped form of RFC 4291 §2.5.5.2 (`::ffff:a.b.c.d`), so one
integer range covers both families and data structures do not need to distinguish them.
"""

import ipaddress
import re
from dataclasses import dataclass
from functools import lru_cache
from typing import NewType

PeerName = NewType("PeerName", str)
"""Peer name: the stable identity of a host, written like a MAC address, `7e:21:4a:70:2f:45`."""
LinkId = NewType("LinkId", int)
"""The ID of a TCP connection between agents. The I/O layer assigns it, and never reuses it within a run."""
RequestId = NewType("RequestId", int)
"""The ID of a request, which gets exactly one `Answer`. The I/O layer assigns it."""
NOBODY = RequestId(0)
"""The ID of internal requests, whose responses are discarded."""
CLUSTER = RequestId(-1)
"""The ID of requests that are triggered by the Kubernetes API server. Their responses are logged."""
Ticket = NewType("Ticket", int)
"""The ID of a `Persist`. Commits are confirmed in order."""
ShortId = NewType("ShortId", int)
"""A peer's ID in the datapath, from 1 to 4095. 0 means no peer."""
Address = NewType("Address", int)
"""A 128-bit address; IPv4 in its mapped form."""

SHORT_ID_MAX = 4095
V4_MAPPED = 0xFFFF << 32
"""The first IPv4 address, 0.0.0.0."""
ADDRESS_END = 1 << 128
"""One past the greatest address of all."""
TEXTS_MAX = 1 << 14
"""The size of the parsing and formatting caches, which take a few MiB. The same addresses recur constantly."""
_PLAIN_IPV4 = re.compile(r"N\.N\.N\.N/N".replace("N", "(0|[1-9][0-9]{0,2})"))
IPV4, IPV6 = "IPv4", "IPv6"
"""The address families, for messages."""
PORT_MAX = 65_535
CONTAINER_SIZE_MAX = 128
"""The maximum size of a container ID in bytes. It must fit into an interface alias together with the namespace path."""
EXACT_MAX = (1 << 53) - 1
"""The largest integer that a double represents exactly (RFC 7493 §2.2). Larger ones are encoded in JSON as strings."""
_HOST_PORT = re.compile(r"(?:\[([^\[\]]+)\]|([^\[\]:]+))(?::([0-9]{1,5}))?")
MAC = re.compile("[0-9a-f][02468ace](:[0-9a-f]{2}){5}")
"""A unicast MAC address in the kernel's notation."""


@dataclass(frozen=True, slots=True)
class Instant:
    """A point in time, as reported by the I/O layer."""

    mono_ms: int
    """Milliseconds on the monotonic clock. All decisions use this clock."""
    wall_ms: int
    """Milliseconds since the Unix epoch. This is for display; decisions use only its jumps."""


@dataclass(frozen=True, slots=True, order=True)
class HostPort:
    """The address and port of a connection endpoint in the underlay."""

    host: str
    """An IP address with an optional zone, or a hostname that is resolved for each connection attempt."""
    port: int
    """TCP port, 1..65535."""

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True, order=True)
class Subnet:
    """A CIDR block; host bits are zero."""

    lo: Address
    """First address."""
    prefix: int
    """Length of the prefix as written: 0..32 for IPv4, 0..128 for IPv6."""

    @property
    def hi(self) -> Address:
        """One past the last address."""
        return Address(self.lo + (1 << (self.width - self.prefix)))

    @property
    def width(self) -> int:
        """Bits of an address of this family: 32 or 128."""
        return 32 if is_v4(self.lo) else 128

    @property
    def size(self) -> int:
        """The number of addresses, including reserved ones."""
        return self.hi - self.lo

    @property
    def family(self) -> str:
        """`IPv4` or `IPv6`."""
        return family_of(self.lo)

    def __contains__(self, address: Address) -> bool:
        return self.lo <= address < self.hi

    def __str__(self) -> str:
        return f"{address_text(self.lo)}/{self.prefix}"


@lru_cache(TEXTS_MAX)
def host_port_of(text: str, default_port: int = 0) -> HostPort:
    """Parse `host[:port]`. An IPv6 address may be in brackets, and must be if a port follows.

    IPv6 addresses are normalised, and IPv4-mapped addresses become IPv4. Raises: ValueError, with Weave Net's message.
    """
    matched = _HOST_PORT.fullmatch(text)
    # A text that is neither a name nor in brackets can only be an IPv6 address.
    inside, name, digits = matched.groups() if matched else (text, None, None)
    port = default_port if digits is None else int(digits)
    try:
        if digits is not None and not 0 < port <= PORT_MAX:
            raise ValueError(f"port {port} is out of range")
        if name is not None:
            return HostPort(name, port)
        ip = ipaddress.IPv6Address(inside)
    except ValueError as error:
        raise ValueError(f'invalid peer name "{text}", should be host[:port]') from error
    return HostPort(str(ip.ipv4_mapped or ip), port)


def is_v4(address: Address) -> bool:
    """Return whether the address lies in the mapped IPv4 block."""
    return address >> 32 == 0xFFFF


def family_of(address: Address) -> str:
    """Return `IPv4` or `IPv6`."""
    return IPV4 if is_v4(address) else IPV6


def address_of(text: str) -> Address:
    """Parse an IPv4 or IPv6 address.

    Raises: ValueError, with a message for the user.
    """
    try:
        ip = ipaddress.ip_address(text)
    except ValueError as error:
        raise ValueError(f"invalid IP address: {text}") from error
    if isinstance(ip, ipaddress.IPv6Address) and (ip.ipv4_mapped or ip.scope_id):
        # An IPv4-mapped address should be written as IPv4, and a zone would be lost.
        raise ValueError(f"IPv4-mapped addresses and zones are not supported: {text}")
    return Address(V4_MAPPED | int(ip)) if ip.version == 4 else Address(int(ip))


@lru_cache(TEXTS_MAX)
def address_text(address: Address) -> str:
    """Format an address. A value beyond 128 bits, which a faulty peer could send, is formatted in hex."""
    if not 0 <= address < ADDRESS_END:
        return f"{address:#x}"
    if is_v4(address):
        return str(ipaddress.IPv4Address(address & 0xFFFFFFFF))
    return str(ipaddress.IPv6Address(address))


def subnet_of(text: str) -> Subnet:
    """Parse an IPv4 or IPv6 CIDR whose host bits are zero.

    Raises: ValueError, with Weave Net's message if host bits are set.
    """
    interface = _interface_of(text)
    if interface.ip != interface.network.network_address:
        raise ValueError(f"invalid subnet - bits after network prefix are not all zero: {text}")
    return Subnet(address_of(str(interface.ip)), interface.network.prefixlen)


@dataclass(frozen=True, slots=True, order=True)
class Cidr:
    """An address with its prefix length, as assigned to an interface."""

    address: Address
    """The host's address."""
    prefix: int
    """Length of its prefix."""

    @property
    def subnet(self) -> Subnet:
        """The subnet in which the address lies."""
        width = 32 if is_v4(self.address) else 128
        size = 1 << (width - self.prefix)
        return Subnet(Address(self.address - self.address % size), self.prefix)

    def __str__(self) -> str:
        return f"{address_text(self.address)}/{self.prefix}"


@lru_cache(1024)
def cidr_of(text: str) -> Cidr:
    """Parse an IPv4 or IPv6 CIDR, whose host bits may be set.

    Raises: ValueError.
    """
    plain = _PLAIN_IPV4.fullmatch(text)
    if plain is not None:
        # Fast path: the agent parses all container addresses at startup, and `ipaddress` is several times slower.
        *octets, prefix = map(int, plain.groups())
        if max(octets) <= 255 and prefix <= 32:
            return Cidr(Address(V4_MAPPED | int.from_bytes(octets, "big")), prefix)
    interface = _interface_of(text)
    return Cidr(address_of(str(interface.ip)), interface.network.prefixlen)


def _interface_of(text: str) -> ipaddress.IPv4Interface | ipaddress.IPv6Interface:
    """Read an address with the length of its prefix. Raises: ValueError with Weave Net's message."""
    try:
        if "/" in text:
            return ipaddress.ip_interface(text)
    except ValueError as error:
        raise ValueError(f"invalid CIDR address: {text}") from error
    raise ValueError(f"invalid CIDR address: {text}")


def utc_text(wall_ms: int) -> str:
    """Format a wall-clock time in UTC, as in `2026-11-25 08:00:00`."""
    days, rest_ms = divmod(wall_ms, 86_400_000)
    # Howard Hinnant's `civil_from_days` algorithm, because `core` must not import the standard time modules.
    era_days = days + 719_468
    era, day_of_era = divmod(era_days, 146_097)
    year_of_era = (day_of_era - day_of_era // 1_460 + day_of_era // 36_524 - day_of_era // 146_096) // 365
    day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    shifted = (5 * day_of_year + 2) // 153
    day = day_of_year - (153 * shifted + 2) // 5 + 1
    month = shifted + 3 if shifted < 10 else shifted - 9
    year = year_of_era + era * 400 + (month <= 2)
    seconds = rest_ms // 1000
    return f"{year:04}-{month:02}-{day:02} {seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"


def duration_text(span_ms: int) -> str:
    """Format a duration in its two largest units, as in `17 s` or `2 h 5 min`."""
    seconds = (span_ms + 500) // 1000
    if seconds < 60:
        return f"{seconds} s" if seconds else "less than 1 s"
    minutes, hours = seconds // 60, seconds // 3600
    if not hours:
        return f"{minutes} min {seconds % 60} s"
    return f"{hours} h {minutes % 60} min" if hours < 24 else f"{hours // 24} d {hours % 24} h"
