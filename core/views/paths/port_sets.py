"""Defines sets of destination ports, as `reachability` returns them, with their intersection and their text."""

from collections.abc import Iterable, Iterator
from itertools import product
from typing import NamedTuple

from core.policy.explain import Port
from core.policy.model import PROTOCOLS
from core.policy.samples import ICMP
from core.types import PORT_MAX

PROTOCOL_NAMES = {number: name for name, number in PROTOCOLS.items()}


class PortRange(NamedTuple):
    """Consecutive ports of one protocol."""

    protocol: int
    first: int
    last: int
    """Inclusive."""


PortSet = tuple[PortRange, ...]
"""Ascending. No two ranges overlap or touch, so equal sets are equal tuples."""
WITHOUT_PORTS = PortRange(ICMP.protocol, ICMP.number, ICMP.number)
"""Stands for all protocols without ports."""


def ranges_of(samples: Iterable[Port]) -> Iterator[tuple[Port, PortRange]]:
    """Pair each result of `core.policy.samples.port_ranges`, and ICMP, with the range that it represents."""
    ports = list(samples)
    for port, following in zip(ports, (*ports[1:], ICMP), strict=True):
        last = following.number - 1 if following.protocol == port.protocol else PORT_MAX
        yield port, PortRange(port.protocol, port.number, last)
    yield ICMP, WITHOUT_PORTS


def port_set(ranges: Iterable[PortRange]) -> PortSet:
    """Return the union of some ranges."""
    merged: list[PortRange] = []
    for item in sorted(ranges):
        if merged and merged[-1].protocol == item.protocol and item.first <= merged[-1].last + 1:
            merged[-1] = merged[-1]._replace(last=max(merged[-1].last, item.last))
        else:
            merged.append(item)
    return tuple(merged)


def intersection(one: PortSet, other: PortSet) -> PortSet:
    """Return the ports that are in both sets. O(the product of their lengths)."""
    pairs = ((left, right) for left, right in product(one, other) if left.protocol == right.protocol)
    common = (
        PortRange(left.protocol, max(left.first, right.first), min(left.last, right.last)) for left, right in pairs
    )
    return tuple(item for item in common if item.first <= item.last)


def ports_text(ports: PortSet) -> str:
    """Describe a set that is not empty: `80/tcp, 53/udp`, `all ports`, or `all ports except 25/tcp`."""
    if WITHOUT_PORTS not in ports:
        return ", ".join(map(_range_text, ports))
    closed = ", ".join(map(_range_text, _gaps(ports)))
    return f"all ports except {closed}" if closed else "all ports"


def _gaps(ports: PortSet) -> Iterator[PortRange]:
    for protocol in PROTOCOLS.values():
        first = 1
        for item in (it for it in ports if it.protocol == protocol):
            if first < item.first:
                yield PortRange(protocol, first, item.first - 1)
            first = item.last + 1
        if first <= PORT_MAX:
            yield PortRange(protocol, first, PORT_MAX)


def _range_text(item: PortRange) -> str:
    numbers = str(item.first) if item.first == item.last else f"{item.first}-{item.last}"
    return f"{numbers}/{PROTOCOL_NAMES[item.protocol].lower()}"
