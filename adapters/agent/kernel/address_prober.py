"""Duplicate address detection: probes an address with ARP or neighbour solicitation before it is assigned.

The agent's state machine (`core/replica.py`) requests probes with `ProbeAddresses`, and gets the result as
`AddressesProbed`. An address is considered free if no reply arrives within `WAIT_S`. A later reply, up to `LATE_S`, is
also reported; the address is assigned by then, so it indicates a conflict.
"""

import asyncio
import errno
import ipaddress
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from adapters.agent.part import AgentPart
from adapters.shared.jobs import keep_reading
from core.effects import Effect, ProbeAddresses
from core.events import AddressesProbed
from core.log_level import LogLevel, WriteLog
from core.types import Address, address_of, address_text

WAIT_S = 0.010
"""A reply takes up to 1 ms on a bridge, and up to 2 ms across a data centre. Every attach waits this long."""
LATE_S = 1.0
"""Longer than any round trip around the world, and short enough that the address has hardly been used yet."""
NO_BRIDGE = (errno.ENETDOWN, errno.ENODEV, errno.ENXIO, None)
"""A new host may allocate its first address before its bridge is up. `if_nametoindex` fails without an errno."""


Ip = ipaddress.IPv4Address | ipaddress.IPv6Address


class Prober(Protocol):
    """Sends ARP requests (for IPv6, neighbour solicitations) and reads the replies."""

    def fileno(self) -> int:
        """Return the descriptor to poll for replies."""

    def probe(self, addresses: Iterable[Ip]) -> None:
        """Send a request for each address. Raises: OSError."""

    def read(self) -> Iterable[tuple[Ip, str]]:
        """Return the replies that have arrived, as pairs of IP address and MAC address."""

    def close(self) -> None:
        """Close the sockets."""


@dataclass(slots=True)
class _Probe:
    number: int
    is_open: bool = True
    answers: dict[Address, str] = field(default_factory=dict)


class AddressProber(AgentPart):
    """Tracks outstanding probes. Used on the asyncio thread."""

    job = "duplicate address detection"

    def __init__(self, prober: Prober, report: Callable[[AddressesProbed], None], log: WriteLog) -> None:
        self._prober = prober
        self._report = report
        self._log = log
        self._asyncio = asyncio.get_running_loop()
        self._probes: dict[Address, _Probe] = {}
        self._last_error = ""

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `ProbeAddresses`."""
        return {ProbeAddresses: self.probe}

    async def run(self) -> None:
        """Read replies until cancelled."""
        await keep_reading(self._prober.fileno(), self._read)

    async def close(self, *, is_final: bool = False) -> None:
        """Close the sockets."""
        self._prober.close()

    def probe(self, effect: ProbeAddresses) -> None:
        """Probe addresses and report the result.

        If the requests cannot be sent, the addresses are considered free, and the error is logged once.
        """
        try:
            self._prober.probe(ipaddress.ip_address(address_text(address)) for address in effect.addresses)
        except OSError as error:
            message = f"cannot probe for duplicate addresses: {error.strerror or error}"
            if message != self._last_error:
                self._last_error = message
                self._log(LogLevel.DEBUG if error.errno in NO_BRIDGE else LogLevel.WARNING, message)
            self._asyncio.call_soon(self._report, AddressesProbed(effect.probe, ()))
            return
        self._last_error = ""
        probe = _Probe(effect.probe)
        self._probes.update((address, probe) for address in effect.addresses)
        self._asyncio.call_later(WAIT_S, self._report_result, probe)
        self._asyncio.call_later(LATE_S, self._forget, probe, effect.addresses)

    def _read(self) -> None:
        for ip, mac in self._prober.read():
            address = address_of(str(ip))
            probe = self._probes.get(address)
            if probe is None or address in probe.answers:
                continue
            probe.answers[address] = mac
            if not probe.is_open:
                self._report(AddressesProbed(probe.number, ((address, mac),)))

    def _report_result(self, probe: _Probe) -> None:
        probe.is_open = False
        self._report(AddressesProbed(probe.number, tuple(probe.answers.items())))

    def _forget(self, probe: _Probe, addresses: tuple[Address, ...]) -> None:
        for address in addresses:
            if self._probes.get(address) is probe:
                del self._probes[address]
