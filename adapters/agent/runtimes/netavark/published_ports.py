"""The ports of this host that Podman's users have published (`podman run -p`).

Netavark publishes the ports of its own networks only. `PublishedPorts` knows those of all containers on ours, and has
the kernel lead each to its container. The kernel remembers them while no agent runs, so a new agent reads them there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Protocol

from adapters.agent.loop import Loop
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, REFUSED, CniError
from adapters.agent.runtimes.netavark.configuration import Json, objects
from core.kernel.nat_objects import Listener
from core.types import PORT_MAX, address_of, address_text

PORTS_MAX = 4096
"""Ports of one container. Each is an element of a table, which is written as a whole."""
PROTOCOLS = ("tcp", "udp", "sctp")
WILDCARDS = ("0.0.0.0", "::")


class Table(Protocol):
    """What the kernel has: `datapath/firewall/published_ports.py`."""

    def observe(self) -> tuple[Listener, ...]:
        """Return the ports. Raises: OSError."""

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        """Publish these and no others. Raises: OSError."""


class PublishedPorts:
    """All published ports of this host."""

    def __init__(self, loop: Loop, table: Table) -> None:
        """`table` belongs to the kernel thread."""
        self._loop = loop
        self._table = table
        self._lock = asyncio.Lock()
        self._known: dict[tuple[str, str, int], Listener] | None = None

    async def update(self, addresses: Callable[[], Collection[str]], more: Iterable[Listener] = ()) -> None:
        """Publish more ports, also if they have led elsewhere, and none that lead to a container that is not here.

        `addresses` returns those of all containers here. Raises: CniError.
        """
        async with self._lock:
            try:
                if self._known is None:
                    self._known = {
                        listener.place: listener
                        for listener in await self._loop.run_on_kernel_thread(self._table.observe)
                    }
                there = addresses()
                wanted = {
                    listener.place: listener
                    for listener in (*self._known.values(), *more)
                    if all(address in there for address, _ in listener.targets)
                }
                if wanted or self._known:
                    # Somebody may have flushed all rules of the host.
                    listeners = tuple(wanted[place] for place in sorted(wanted))
                    await self._loop.run_on_kernel_thread(lambda: self._table.ensure(listeners))
                self._known = wanted
            except OSError as error:
                # What the kernel has now is not known.
                self._known = None
                raise CniError(REFUSED, f"ports cannot be published: {error.strerror}") from error


def listeners_of(given: Json, addresses: Iterable[str]) -> tuple[Listener, ...]:
    """Return the ports that Podman wants to lead to a container with these addresses. Raises: CniError."""
    # Of several addresses the first one of its family counts.
    own = {":" in address: address for address in reversed(tuple(addresses))}.values()
    found = [listener for item in objects(given, "port_mappings") for listener in _of(item, own)]
    if len(found) > PORTS_MAX:
        raise CniError(BAD_CONFIGURATION, f"-p: {len(found)} ports are more than the {PORTS_MAX} of a container")
    return tuple(found)


def _of(mapping: Json, addresses: Iterable[str]) -> Iterator[Listener]:
    inner, outer, count = (mapping.get(name) or 0 for name in ("container_port", "host_port", "range"))
    count, host = count or 1, str(mapping.get("host_ip") or "")
    ends = (inner, outer, count) if isinstance(count, int) else (0,)
    if not all(isinstance(one, int) and 0 < one <= PORT_MAX + 1 - count for one in ends[:2]) or count > PORTS_MAX:
        raise CniError(BAD_CONFIGURATION, f"-p: {count} ports from {outer} to {inner} are too many, or none")
    try:
        place = "" if not host or host in WILDCARDS else address_text(address_of(host))
    except ValueError as error:
        raise CniError(BAD_CONFIGURATION, f"-p: {error}") from error
    targets = [address for address in addresses if not host or (":" in address) == (":" in host)]
    for protocol in str(mapping.get("protocol") or "tcp").split(","):
        if protocol not in PROTOCOLS:
            raise CniError(
                BAD_CONFIGURATION, f"-p: there is no protocol {protocol!r}; there are {', '.join(PROTOCOLS)}"
            )
        for step in range(count if targets else 0):
            yield Listener(protocol, place, outer + step, tuple((address, inner + step) for address in sorted(targets)))
