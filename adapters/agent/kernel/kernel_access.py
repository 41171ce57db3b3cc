"""Gives the agent's components asynchronous access to `datapath/driver.py`, which reads and changes kernel state.

Every call runs on the agent's worker thread for kernel operations (`kernel_thread.py`).
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from adapters.agent.http.request_scheduling import Shared
from adapters.agent.loop import Loop
from core.health.drop_counters import Counters
from core.kernel.objects import KernelObject
from core.kernel.policy_objects import PolicyDrop
from core.kernel.scope import Part
from core.types import ShortId

TIMEOUT_S = 2.0
"""A read usually takes 10 ms, but is queued behind other work while hundreds of containers are being attached."""


class Driver(Protocol):
    """The datapath driver: `datapath/driver.py`."""

    def counters(self) -> Counters:
        """Return how many frames were dropped, by reason."""

    def policy_drops(self) -> tuple[PolicyDrop, ...]:
        """Return the recent drops by network policy. Raises: OSError."""

    def observe_scope(self, part: Part) -> tuple[KernelObject, ...]:
        """Return the kernel objects of one part. Raises: OSError."""

    def traffic(self, peers: Sequence[ShortId]) -> Mapping[ShortId, tuple[int, int]]:
        """Return the bytes sent to and received from peers."""

    def try_join(self, other: str) -> str:
        """Connect the weave bridge to another bridge; return the error, or an empty string on success."""


class KernelAccess:
    """Wraps one driver. Concurrent requests for the counters share a single read."""

    def __init__(self, loop: Loop, driver: Driver) -> None:
        self._loop = loop
        self._driver = driver
        self._counters = Shared(self._read_counters)
        self._policy_drops = Shared(lambda: loop.run_on_kernel_thread(driver.policy_drops))

    async def counters(self) -> Counters:
        """Return how many frames the datapath has dropped, by reason."""
        return await self._counters.get()

    async def policy_drops(self) -> tuple[PolicyDrop, ...]:
        """Return the recent drops by network policy, in the eBPF programs and in nftables. Raises: OSError."""
        return await self._policy_drops.get()

    async def traffic(self, peers: Sequence[ShortId]) -> Mapping[ShortId, tuple[int, int]]:
        """Return the bytes sent to and received from peers; empty if the kernel thread is busy for too long."""
        return await self._with_timeout(lambda: self._driver.traffic(peers), {})

    async def observe(self, part: Part) -> tuple[KernelObject, ...]:
        """Return the kernel objects of one part. Raises: OSError."""
        return await self._loop.run_on_kernel_thread(lambda: self._driver.observe_scope(part))

    async def join(self, bridge: str) -> str:
        """Connect the weave bridge to another bridge; return the error, or an empty string on success."""
        return await self._loop.run_on_kernel_thread(lambda: self._driver.try_join(bridge))

    async def _read_counters(self) -> Counters:
        timed_out = Counters(problem=f"timed out after {TIMEOUT_S:g} s waiting for other kernel operations; try again")
        return await self._with_timeout(self._driver.counters, timed_out)

    async def _with_timeout[T](self, read: Callable[[], T], default: T) -> T:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return await self._loop.run_on_kernel_thread(read)
        except TimeoutError:
            return default
