"""Defines the data types that describe DNS records and the DNS server in `weave status dns` and `weave report`."""

from dataclasses import dataclass

from core.containers.description import READY
from core.dns.outcome import Outcome
from core.types import Address, PeerName

STARTING = "it is starting"
"""The only `problem` of the DNS server process that is not a failure."""


@dataclass(frozen=True, slots=True)
class NameStatus:
    """One A or AAAA record."""

    name: str
    """Absolute, with its case."""
    address: Address
    container: str
    peer: PeerName
    """The host that has registered it."""
    ttl_s: int
    """The TTL in seconds."""
    is_present: bool
    """Its host counts as reachable."""
    why: str
    """Why it exists, as text for users."""
    at_ms: int
    """When it was registered, on the wall clock of that host."""
    state: str = READY
    """The state of its container, if the record follows it."""
    is_last_known: bool = False
    """Its host is unreachable, but it belongs to a placed service that has no reachable replica."""

    @property
    def is_served(self) -> bool:
        """Whether responses may contain it. Otherwise it is withheld, because its host is unreachable."""
        return self.is_present or self.is_last_known


@dataclass(frozen=True, slots=True)
class DnsServerStatus:
    """The DNS server of a host."""

    addresses: tuple[str, ...]
    """The `ip:port` pairs on which it listens; empty while it has no address."""
    upstreams: tuple[str, ...]
    """The upstream servers, as `ip:port`."""
    problem: str = ""
    """Why it is not serving queries; empty if it is."""
    has_failed: bool = False
    """The whole process has failed, not just one listener."""
    has_only_yielded: bool = False
    """The only problem is that it leaves port 53 of some addresses to another DNS server, as it is meant to."""
    forwarded: tuple[tuple[Outcome, int], ...] = ()
    """The number of forwarded queries since its process started."""
