"""What the name server is told: for each name, all its answers, in the order in which it should give them.

The name server is a process of its own, and holds nothing else of weavenet's. It never asks the agent while a resolver
waits: `zone` sends it every change at once (`effects.ServeNames`).
"""

from __future__ import annotations

from dataclasses import dataclass

from core.types import Address


@dataclass(frozen=True, slots=True)
class HostAnswer:
    """One address under a name, for A, AAAA and PTR."""

    name: str
    """The absolute name as it was registered, with its case: `Web.weave.local.`."""
    address: Address
    """An IPv4 address is an A record, an IPv6 address an AAAA record."""
    ttl_s: int
    """How long resolvers may keep it."""
    rank: int
    """0 if this host has registered it, else 1. The lowest rank comes first; answers of equal rank are shuffled."""
    is_alias: bool = False
    """Reverse lookups prefer the other names of this address."""


@dataclass(frozen=True, slots=True)
class ServiceAnswer:
    """One port of a service, for SRV."""

    target: str
    """The absolute name of the container that serves."""
    port: int
    priority: int
    """RFC 2782: clients try the lowest first."""
    weight: int
    """RFC 2782: the share among answers of equal priority."""
    ttl_s: int
    """How long resolvers may keep it."""
    rank: int
    """As in `HostAnswer`."""


@dataclass(frozen=True, slots=True)
class TextAnswer:
    """One TXT record."""

    text: str
    """At most 255 bytes of UTF-8."""
    ttl_s: int
    """How long resolvers may keep it."""


@dataclass(frozen=True, slots=True)
class NameAnswers:
    """All answers for one name. A name without answers does not exist any more."""

    key: str
    """The name in lower case, absolute: `web.weave.local.`, `_http._tcp.web.weave.local.`."""
    hosts: tuple[HostAnswer, ...] = ()
    services: tuple[ServiceAnswer, ...] = ()
    texts: tuple[TextAnswer, ...] = ()
