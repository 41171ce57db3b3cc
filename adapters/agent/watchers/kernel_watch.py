"""Detects changes that other programs make to the kernel's network configuration, so that the agent can repair it.

Most changes arrive as netlink notifications; iptables-legacy rules have to be polled.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from adapters.agent.loop import Loop
from adapters.agent.part import AgentPart
from adapters.shared.clock import until_tick_s
from adapters.shared.jobs import keep_reading
from core.events import Event, KernelChanged
from core.kernel.scope import HOST_SCOPE, Part

FOREIGN_RULES_CHECK_S = 0.5
"""The polling interval for iptables-legacy, which sends no change notifications. It is short enough that an exposed
host's rules are repaired within a second.
"""


class Monitor(Protocol):
    """Receives the kernel's change notifications: `datapath/monitor.py`."""

    def fileno(self) -> int:
        """Return the descriptor that is readable after a change."""

    def read(self) -> Part:
        """Return what has changed since the last call."""

    def close(self) -> None:
        """Close all sockets."""


class KernelWatch(AgentPart):
    """Forwards the kernel's notifications to the replica as `KernelChanged` events."""

    job = "reading the kernel's notifications"

    def __init__(self, monitor: Monitor, report: Callable[[Event], None]) -> None:
        self._monitor = monitor
        self._report = report

    async def run(self) -> None:
        """Read notifications until cancelled."""
        try:
            await keep_reading(self._monitor.fileno(), self._read)
        except Exception:
            # Notifications may have been lost.
            self._report(KernelChanged())
            raise

    async def close(self, *, is_final: bool = False) -> None:
        """Close the sockets."""
        self._monitor.close()

    def _read(self) -> None:
        part = self._monitor.read()
        if part:
            self._report(KernelChanged(None if part.is_everything else part))


class Exposed(Protocol):
    """Knows whether this host has NAT rules: `datapath/driver.py`."""

    @property
    def has_nat_rules(self) -> bool:
        """Whether the host has an overlay address, and therefore NAT rules."""


class ForeignRulesWatch(AgentPart):
    """Polls for changes to the iptables-legacy rules, on which an exposed host depends."""

    job = "polling the iptables-legacy rules"

    def __init__(self, host: Exposed, fingerprint: Callable[[], object], loop: Loop) -> None:
        """`fingerprint` returns a value that changes whenever these rules do."""
        self._host = host
        self._fingerprint = fingerprint
        self._loop = loop

    async def run(self) -> None:
        """Poll while the host is exposed. Trigger reconciliation on the first poll and after each change."""
        before = None
        while True:
            await self._loop.wait_for(lambda: self._host.has_nat_rules)
            await asyncio.sleep(until_tick_s(FOREIGN_RULES_CHECK_S))
            rules = self._fingerprint() if self._host.has_nat_rules else None
            if rules is not None and rules != before:
                self._loop.report(KernelChanged(HOST_SCOPE))
            before = rules
