"""Writes and reads the ports that Docker publishes for a container, as they appear in `ContainerRecord.published`."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from core.formats.numbers import whole_number
from core.types import PORT_MAX, Address, address_of, address_text, is_v4, subnet_of

PUBLISHED_MAX = 32
"""The bindings that are described. A container may publish a range of thousands, each for IPv4 and for IPv6."""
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
