"""Tracks the host ports published with `podman run -p`.

Netavark publishes ports only for its own networks, so `PublishedPorts` does it for containers on ours. The nftables
table outlives the agent, and a new agent reads the ports back from it.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Protocol

from adapters.agent.loop import Loop
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, REFUSED, CniError
from adapters.agent.runtimes.netavark.configuration import Json, objects
from core.kernel.nat_objects import Listener
from core.types import PORT_MAX, address_of, address_text

PORTS_MAX = 4096
"""Maximum ports per container. Each is a map element, and the table is always rewritten as a whole."""
PROTOCOLS = ("tcp", "udp", "sctp")
WILDCARDS = ("0.0.0.0", "::")


class Table(Protocol):
    """The nftables table: `datapath/firewall/published_ports.py`."""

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
        """Publish `more` ports, replacing conflicting ones, and withdraw those of containers that are gone.

        `addresses` returns the addresses of all local containers. Raises: CniError.
        """
        async with self._lock:
            try:
                if self._known is None:
                    self._known = {
                        listener.place: listener
                        for listener in await self._loop.run_on_kernel_thread(self._table.observe)
                    }
                local = addresses()
                wanted = {
                    listener.place: listener
                    for listener in (*self._known.values(), *more)
                    if all(address in local for address, _ in listener.targets)
                }
                if wanted or self._known:
                    # Rewrite even without changes, in case the host's ruleset was flushed.
                    listeners = tuple(wanted[key] for key in sorted(wanted))
                    await self._loop.run_on_kernel_thread(lambda: self._table.ensure(listeners))
                self._known = wanted
            except OSError as error:
                # The table's state is now unknown.
                self._known = None
                raise CniError(REFUSED, f"cannot publish ports: {error.strerror}") from error


def listeners_of(request: Json, addresses: Iterable[str]) -> tuple[Listener, ...]:
    """Return the port mappings that Podman requests for a container with these addresses. Raises: CniError."""
    # Use the first address of each family.
    own = {":" in address: address for address in reversed(tuple(addresses))}.values()
    listeners = [listener for item in objects(request, "port_mappings") for listener in _of(item, own)]
    if len(listeners) > PORTS_MAX:
        raise CniError(BAD_CONFIGURATION, f"-p: {len(listeners)} ports exceed the limit of {PORTS_MAX} per container")
    return tuple(listeners)


def _of(mapping: Json, addresses: Iterable[str]) -> Iterator[Listener]:
    container_port, host_port, count = (mapping.get(name) or 0 for name in ("container_port", "host_port", "range"))
    count, host = count or 1, str(mapping.get("host_ip") or "")
    ends = (container_port, host_port, count) if isinstance(count, int) else (0,)
    if not all(isinstance(port, int) and 0 < port <= PORT_MAX + 1 - count for port in ends[:2]) or count > PORTS_MAX:
        raise CniError(BAD_CONFIGURATION, f"-p: invalid port range: {count} ports from {host_port} to {container_port}")
    try:
        listen_address = "" if not host or host in WILDCARDS else address_text(address_of(host))
    except ValueError as error:
        raise CniError(BAD_CONFIGURATION, f"-p: {error}") from error
    targets = [address for address in addresses if not host or (":" in address) == (":" in host)]
    for protocol in str(mapping.get("protocol") or "tcp").split(","):
        if protocol not in PROTOCOLS:
            raise CniError(BAD_CONFIGURATION, f"-p: unknown protocol {protocol!r}; use one of {', '.join(PROTOCOLS)}")
        for step in range(count if targets else 0):
            yield Listener(
                protocol,
                listen_address,
                host_port + step,
                tuple((address, container_port + step) for address in sorted(targets)),
            )
