"""The data type of the past facts that `weave why` reads from the history file."""

from __future__ import annotations

from dataclasses import dataclass

from crdt.fact import Fact, Origin


@dataclass(frozen=True, slots=True)
class HistoryFact:
    """A fact that this host has received, whether it is current or superseded."""

    number: int
    """Position in the order in which this host received its facts."""
    at_ms: int
    """When this host received it, on its wall clock."""
    is_older: bool
    """It predates the history, so its time of receipt is unknown."""
    origin: Origin
    fact: Fact
