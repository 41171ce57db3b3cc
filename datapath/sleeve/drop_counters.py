"""Counts the userspace tunnel's drops and errors by reason. The reasons are metric labels, so they must not change."""

import socket
from collections.abc import Iterable

from datapath.sleeve.decoder import Decoder
from datapath.sleeve.neighbour import Neighbour
from datapath.sleeve.sockets import count_overruns


class DropCounters:
    """The counts of one worker."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}
        self.overrun = 0
        """Receive buffer overruns of sockets that have since been closed."""

    def count(self, what: str, times: int = 1) -> None:
        """Add to a count."""
        self._counts[what] = self._counts.get(what, 0) + times

    def values(
        self, decoder: Decoder, neighbours: Iterable[Neighbour], sockets: Iterable[socket.socket]
    ) -> dict[str, int]:
        """Return all counts above 0."""
        values = dict(self._counts)
        values.update({f"datagrams {drop.value}": count for drop, count in decoder.drops.items()})
        values["frames of which pieces are missing"] = decoder.pieces.given_up
        values["datagrams that the kernel did not take"] = sum(item.endpoint.errors for item in neighbours)
        lost = self.overrun + sum(map(count_overruns, sockets))
        values["datagrams, or trains of them, that came faster than they could be read"] = lost
        return {what: count for what, count in values.items() if count}
