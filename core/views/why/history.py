"""Defines the data type for one entry of a host's history file, from which `weave why` explains how a state arose.

Hosts share their state as facts: replicated records, such as an address lease. The history file logs each version of a
fact with the time when this host received it, so `weave why` can show earlier states, such as an address's previous
holders. `adapters/agent/storage/history_reader.py` reads the file.
"""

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
