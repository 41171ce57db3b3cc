"""Defines the data types for the records that the agent pushes to the DNS server, grouped by name in response order.

The DNS server is a separate process with no other state. It never queries the agent while a client waits:
`core.dns.zone` pushes every change immediately (`effects.ServeNames`).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from core.types import Address

NETWORK_KEY_PREFIX = "@"
"""Begins the key of a name on a named network, as in `@db.shop_back.`. No DNS name has this character."""
LOCAL = 0
"""The rank of this host's records."""


@dataclass(frozen=True, slots=True)
class HostAnswer:
    """An A or AAAA record, which also serves PTR queries."""

    name: str
    """The fully qualified name, in the case in which it was registered: `Web.weave.local.`."""
    address: Address
    """An IPv4 address is an A record, an IPv6 address an AAAA record."""
    ttl_s: int
    """The TTL in seconds."""
    rank: int
    """0 if this host has registered it, else 1. The lowest rank comes first; answers of equal rank are shuffled."""
    is_alias: bool = False
    """Reverse lookups prefer the other names of this address."""
    is_ready: bool = True
    """False if its container is starting, unhealthy or stopping. Responses omit it while another record is ready."""
    is_starting: bool = False
    """Its container is starting. That container itself receives all records of the name, to find its peers."""
    project: str = ""
    """The Compose project of its container; empty for none, and for a name that was added manually."""
    group: str = ""
    """The DNS group of its container, absolute and in lower case: `shop.weave.local.`; empty for none."""


@dataclass(frozen=True, slots=True)
class ServiceAnswer:
    """An SRV record."""

    target: str
    """The fully qualified name of the container that provides the service."""
    port: int
    priority: int
    """RFC 2782: clients try the lowest first."""
    weight: int
    """RFC 2782: the share among answers of equal priority."""
    ttl_s: int
    """The TTL in seconds."""
    rank: int
    """As in `HostAnswer`."""


@dataclass(frozen=True, slots=True)
class TextAnswer:
    """One TXT record."""

    text: str
    """At most 255 bytes of UTF-8."""
    ttl_s: int
    """The TTL in seconds."""


@dataclass(frozen=True, slots=True)
class NameAnswers:
    """All records of one name. An instance without records and reservations deletes the name."""

    key: str
    """The name in lower case, absolute: `web.weave.local.`, `_http._tcp.web.weave.local.`."""
    hosts: tuple[HostAnswer, ...] = ()
    services: tuple[ServiceAnswer, ...] = ()
    texts: tuple[TextAnswer, ...] = ()
    reserved_by: tuple[str, ...] = ()
    """The Compose projects with a container, running or stopped, that has this name as its service or in its DNS group.

    Ascending. An empty string stands for containers in a DNS group that belong to no project.
    """
    needed_by: tuple[str, ...] = ()
    """The Compose projects with a running container that depends on a service of this name. Ascending."""
    is_in_projects: bool = False
    """The name is outside the weave domain, and each address is only for the clients of its own project."""
    unreachable: tuple[HostAnswer, ...] = ()
    """The last addresses of a service that is placed on unreachable hosts; see `core.dns.placed_names`."""

    @property
    def membership(self) -> Membership:
        """What `core.dns.resolution` selects from."""
        unreachable = list(map(_member, self.unreachable)) if self.unreachable else ()
        return Membership(list(map(_member, self.hosts)), self.reserved_by, self.needed_by, unreachable)


class Member(NamedTuple):
    """One address of a name. The fields are those of `HostAnswer`."""

    address: bytes
    """In 16 bytes."""
    ttl_s: int
    rank: int
    is_ready: bool = True
    is_starting: bool = False
    project: str = ""
    group: str = ""


class Membership(NamedTuple):
    """All addresses of a name, and the projects that have the name even without one."""

    members: Sequence[Member] = ()
    reserved_by: Sequence[str] = ()
    needed_by: Sequence[str] = ()
    """The projects that depend on a service with the name."""
    unreachable: Sequence[Member] = ()
    """As in `NameAnswers`. Only one rule of `core.dns.resolution` uses them."""


def _member(host: HostAnswer) -> Member:
    return Member(
        host.address.to_bytes(16), host.ttl_s, host.rank, host.is_ready, host.is_starting, host.project, host.group
    )
