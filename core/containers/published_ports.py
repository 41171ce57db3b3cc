"""Writes and reads the ports that Docker publishes for a container, as they appear in `ContainerRecord.published`."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from core.formats.numbers import whole_number
from core.types import PORT_MAX, Address, address_of, address_text, is_v4, subnet_of

PUBLISHED_MAX = 32
"""The bindings that are described. A container may publish a range of thousands, each for IPv4 and for IPv6."""
RANGES_MAX = 128
"""The ranges that describe all bindings of a container that has more. They take up to 8 KiB of its fact."""
WILDCARDS = (address_of("0.0.0.0"), address_of("::"))
LOOPBACK = (subnet_of("127.0.0.0/8"), subnet_of("::1/128"))


class PublishedPort(NamedTuple):
    """One binding. Its text is `0.0.0.0 8080 80/tcp`."""

    address: Address
    """The host's address, or one of `WILDCARDS`."""
    host_port: int
    port: int
    protocol: str
    """In lower case."""

    def listens_on(self, address: Address) -> bool:
        """Return whether it accepts connections to one of its host's addresses."""
        return self.address == address or (self.address in WILDCARDS and is_v4(self.address) == is_v4(address))


class PublishedRange(NamedTuple):
    """Bindings of consecutive host ports to consecutive ports. Its text is that of the first, and their number."""

    address: Address
    host_port: int
    port: int
    protocol: str
    size: int = 1

    def split(self, edges: Iterable[int]) -> Iterator[PublishedRange]:
        """Yield its parts, so that each of these ports of the container begins one."""
        end = self.port + self.size
        inner = (edge for edge in edges if self.port < edge < end)
        for first, following in pairwise(sorted({self.port, *inner, end})):
            yield self._replace(host_port=self.host_port + first - self.port, port=first, size=following - first)


def is_loopback(address: Address) -> bool:
    """Return whether only the host itself reaches an address."""
    return any(address in block for block in LOOPBACK)


def published_texts(bindings: Iterable[tuple[str, str, str]]) -> tuple[str, ...]:
    """Return the first valid bindings, given the host's address, the host's port and `80/tcp` for each."""
    ports = sorted(published_ports(map(" ".join, bindings)), key=lambda port: (port.host_port, port))[:PUBLISHED_MAX]
    return tuple(f"{address_text(it.address)} {it.host_port} {it.port}/{it.protocol}" for it in ports)


def may_omit(texts: Sequence[str], host_port: int = PORT_MAX) -> bool:
    """Return whether a result of `published_texts` may lack a binding of a host's port; by default, of any port."""
    return len(texts) >= PUBLISHED_MAX and all(last.host_port <= host_port for last in published_ports(texts[-1:]))


def range_texts(bindings: Iterable[tuple[str, str, str]]) -> tuple[str, ...]:
    """Return all bindings as ranges; nothing if `published_texts` has them all, or even the ranges are too many."""
    ports = list(published_ports(map(" ".join, bindings)))
    ranges = _joined(ports)
    if len(ports) < PUBLISHED_MAX or len(ranges) > RANGES_MAX:
        return ()
    return tuple(f"{address_text(it.address)} {it.host_port} {it.port}/{it.protocol} {it.size}" for it in ranges)


def all_published(texts: Sequence[str], ranges: Sequence[str]) -> tuple[PublishedRange, ...] | None:
    """Return all bindings, given the results of `published_texts` and `range_texts`; None if some are unknown."""
    if not may_omit(texts):
        return tuple(_joined(published_ports(texts)))
    found: list[PublishedRange] = []
    for binding, _, number in (text.rpartition(" ") for text in ranges):
        first, size = next(published_ports([binding]), None), whole_number(number, 1, PORT_MAX)
        if first is None or size is None:
            return None
        found.append(PublishedRange(*first, size))
    return tuple(found) or None


def udp_ranges(bindings: Iterable[tuple[str, str, str]]) -> tuple[str, ...]:
    """Return the container's UDP ports in all of its bindings, as ranges such as `7000-7010`.

    Beyond `PUBLISHED_MAX` ranges, the narrowest gaps between them are filled, so that no port is missing.
    """
    ports = sorted({it.port for it in published_ports(map(" ".join, bindings)) if it.protocol == "udp"})
    gaps = [(before, after) for before, after in pairwise(ports) if after > before + 1]
    widest = sorted(sorted(gaps, key=lambda gap: gap[0] - gap[1])[: PUBLISHED_MAX - 1])
    edges = [*ports[:1], *(edge for gap in widest for edge in gap), *ports[-1:]]
    return tuple(f"{first}-{last}" for first, last in zip(edges[::2], edges[1::2], strict=True))


def read_ranges(texts: Iterable[str]) -> Iterator[tuple[int, int]]:
    """Parse the result of `udp_ranges`, and skip malformed entries."""
    for text in texts:
        first, last = (whole_number(part, 1, PORT_MAX) for part in text.partition("-")[::2])
        if first and last:
            yield first, last


def published_ports(texts: Iterable[str]) -> Iterator[PublishedPort]:
    """Parse bindings, and skip malformed ones."""
    for text in texts:
        try:
            address, outer, inner = text.split(" ")
            number, protocol = inner.split("/")
            host_port, port = whole_number(outer, 1, PORT_MAX), whole_number(number, 1, PORT_MAX)
            if host_port and port and protocol in ("tcp", "udp", "sctp"):
                yield PublishedPort(address_of(address), host_port, port, protocol)
        except ValueError:
            continue


def _joined(bindings: Iterable[PublishedPort]) -> list[PublishedRange]:
    ranges: list[PublishedRange] = []
    for binding in sorted(dict.fromkeys(bindings), key=lambda it: (it.protocol, it)):
        if ranges and _following(ranges[-1]) == binding:
            ranges[-1] = ranges[-1]._replace(size=ranges[-1].size + 1)
        else:
            ranges.append(PublishedRange(*binding))
    return ranges


def _following(ports: PublishedRange) -> PublishedPort:
    return PublishedPort(ports.address, ports.host_port + ports.size, ports.port + ports.size, ports.protocol)
