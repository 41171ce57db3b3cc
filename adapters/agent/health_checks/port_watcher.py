"""Looks for programs of this host that listen on the ports of its exports, for `checker.py`."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from adapters.shared.host_network import Place, PortsInUse, listening_at, listening_on
from adapters.shared.jobs import keep_running

Port = tuple[str, int]
"""A protocol and a port number."""


class PortWatcher:
    """Used on the asyncio thread. It reads sockets on a thread of its own, which no slow check or lookup can occupy."""

    def __init__(self, *, interval_s: float, free_s: float) -> None:
        """A port counts as in use for `free_s` after its program has stopped, unless it is `on_loopback`."""
        self._interval_s = interval_s
        self._free_s = free_s
        self._thread = ThreadPoolExecutor(1, "ports")
        self._task: asyncio.Task[None] | None = None
        self._last_listening_s: dict[Port, float] = {}
        self._last_at_place_s: dict[Place, float] = {}
        self.ports: tuple[Port, ...] = ()
        self.places: tuple[Place, ...] = ()
        """The ports that matter at only one address."""
        self.taken_places: tuple[Place, ...] = ()
        self.in_use: PortsInUse | None = PortsInUse()
        """None until the current ports have been read."""

    def watch(self, ports: tuple[Port, ...], places: tuple[Place, ...] = ()) -> None:
        """Replace the ports. Without any, nothing runs."""
        if (ports, places) == (self.ports, self.places):
            return
        if self._task is not None:
            self._task.cancel()
        self.ports, self.places, self.taken_places = ports, places, ()
        self._last_at_place_s = {place: last_s for place, last_s in self._last_at_place_s.items() if place in places}
        self._last_listening_s = {
            port: self._last_listening_s[port] for port in ports if port in self._last_listening_s
        }
        if ports or places:
            self.in_use = None
            self._task = asyncio.create_task(keep_running("looking for programs on the exports' ports", self._run))
        else:
            self.in_use = PortsInUse()

    def close(self) -> None:
        """Stop watching. The thread ends with this object."""
        self.watch(())

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            start_s = loop.time()
            current = await loop.run_in_executor(self._thread, listening_on, self.ports)
            taken = await loop.run_in_executor(self._thread, listening_at, self.places) if self.places else ()
            self._last_at_place_s.update(dict.fromkeys(taken, start_s))
            self.taken_places = tuple(
                it for it, at_s in self._last_at_place_s.items() if start_s - at_s <= self._free_s
            )
            self._last_listening_s.update(dict.fromkeys(current.beyond_loopback, start_s))
            recent = (port for port, last_s in self._last_listening_s.items() if start_s - last_s <= self._free_s)
            self.in_use = PortsInUse(tuple(sorted(recent)), current.on_loopback)
            await asyncio.sleep(start_s + self._interval_s - loop.time())
