"""The status of names and of the name server as data, for commands and the report."""

from __future__ import annotations

from dataclasses import dataclass

from core.types import Address, PeerName

STARTING = "it is starting"
"""The one trouble of the name server's process that is no failure."""


@dataclass(frozen=True, slots=True)
class NameStatus:
    """One address of one name."""

    name: str
    """Absolute, with its case."""
    address: Address
    container: str
    peer: PeerName
    """The host that has registered it."""
    ttl_s: int
    """How long resolvers may keep it."""
    is_present: bool
    """It is answered. Names of hosts that are cut off are withheld."""
    why: str
    """Why it exists, as text for people."""
    at_ms: int
    """When it was registered, on the wall clock of that host."""


@dataclass(frozen=True, slots=True)
class DnsServerStatus:
    """The name server of a host."""

    addresses: tuple[str, ...]
    """`ip:port` at which it answers; empty while it has no address."""
    upstreams: tuple[str, ...]
    """The upstream servers, as `ip:port`."""
    trouble: str = ""
    """Why it does not answer; empty if it does."""
    has_failed: bool = False
    """Its process is in trouble, not just one of its addresses."""
