"""A stub of the sleeve (the userspace transport) that copies frames directly between several hosts' TAP devices."""

import contextlib
import os
import select
import threading
from collections.abc import Iterator

from core.kernel.objects import SLEEVE, NextHop, Tap, Verb
from core.mesh.forwarding.forwarding_state import TAP_NAME
from datapath.sleeve import frame
from datapath.sleeve.tap import open_tap
from tests.kernel.datapath_world import MTU, PORT, Host
from tests.kernel.services_world import World
from tests.kernel.sleeve_world import await_carrier

NUMBER_MASK = 0xFFF
"""The bits of a VLAN tag that hold the short ID. The rest is the priority."""


class TapRelay:
    """Copies frames between TAP devices by the short ID in the outermost tag. Host `i` has the short ID `i + 1`."""

    def __init__(self, hosts: list[Host]) -> None:
        self._taps = [host.run(lambda: open_tap(TAP_NAME)) for host in hosts]
        self._wake, self._stop = os.pipe()
        self.count = 0
        """The number of frames relayed so far."""
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self) -> None:
        """Stop relaying."""
        os.close(self._stop)
        self._thread.join()
        for fd in (*self._taps, self._wake):
            os.close(fd)

    def end(self, host: int, number: int) -> tuple[int, int] | None:
        """Return the receiver of a frame sent to a short ID, and the sender's short ID, for `sim.world.packets`."""
        other = number - 1
        return (other, host + 1) if 0 <= other < len(self._taps) and other != host else None

    def _run(self) -> None:
        while True:
            ready, _, _ = select.select([*self._taps, self._wake], [], [])
            if self._wake in ready:
                return
            for fd in ready:
                self._forward(self._taps.index(fd), bytearray(os.read(fd, frame.FRAME_SIZE_MAX)))

    def _forward(self, host: int, data: bytearray) -> None:
        view = memoryview(data)
        tags = frame.tags(view)
        end = None if tags is None else self.end(host, tags[0] & NUMBER_MASK)
        if end is None:
            return
        other, via = end
        frame.set_via(view, via)
        with contextlib.suppress(OSError):
            # Writing to a device that is down fails.
            os.write(self._taps[other], data)
        self.count += 1


@contextlib.contextmanager
def over_the_sleeve(world: World) -> Iterator[None]:
    """Let the two hosts of a world reach each other through a `TapRelay`, which must then carry frames."""
    hosts = [world.a, world.b]
    for host in hosts:
        host.create(Tap(TAP_NAME, MTU, PORT - 1))
    relay = TapRelay(hosts)
    try:
        for host, other in (hosts, hosts[::-1]):
            await_carrier(host, TAP_NAME)
            host.execute(Verb.CHANGE, NextHop(other.number, other.number, "198.18.1.9", PORT, SLEEVE))
        yield
        assert relay.count
    finally:
        relay.close()
        for host, other in (hosts, hosts[::-1]):
            host.execute(Verb.CHANGE, NextHop(other.number, other.number, f"198.18.1.{other.number}", PORT))
