"""Validates attach and detach requests, and defines their in-flight state.

`Attachments` validates each request before it changes anything. The checks cover kernel limits, the size of interface
aliases and conflicts with the existing interface, and return an error message or an empty string.

This module also parses the address arguments of `weave attach`, `detach`, `expose` and `hide`, in Weave Net's syntax:
`ip:CIDR`, `net:CIDR`, `net:default` or a plain CIDR. The parsers raise ValueError with a message for the user.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from core.attach.exposure import HOST_NETNS
from core.attach.interface_settings import settings_problem_of
from core.config import Config
from core.events import AttachRequested, DetachRequested
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.ipam.address_range import IPAM_DISABLED, subnets_of, unusable_address_reason
from core.kernel.plan import EXPOSED, AttachmentId
from core.ordered_set import OrderedSet
from core.types import CONTAINER_SIZE_MAX, MAC, NOBODY, Cidr, RequestId, Subnet, cidr_of, is_v4, subnet_of

IFNAME_SIZE_MAX = 15
"""Bytes; the limit of Linux."""
NETNS_SIZE_MAX = 120
"""Bytes; the path has to fit into the interface's alias, which has 255."""
NETWORK_SIZE_MAX = 255
"""Bytes of a network's name."""
HANDED_ADDRESSES_MAX = 2
"""A libnetwork interface has at most one address per family. Docker supports no more, and they must fit in the
alias."""


@dataclass(slots=True)
class PendingAttach:
    """A request to attach."""

    event: AttachRequested
    subnets: tuple[Subnet, ...]
    """The request wants one address in each of these, whichever is free."""
    cidrs: tuple[Cidr, ...]
    """The request wants exactly these addresses."""
    held_before: tuple[Cidr, ...]
    """The container's previous addresses. Any others are released if the request fails."""
    got: tuple[Cidr, ...] = ()
    """Addresses that the request has obtained."""
    record: AttachmentRecord | None = None
    """The fact, once it is written. The request then waits only for the journal and the kernel."""
    added: tuple[str, ...] = ()
    """CIDRs that the request adds to the interface."""
    names: tuple[str, ...] = ()
    """Keys of the name facts that the request adds."""
    kept_before: AttachmentRecord | None = None
    """The container's saved state before the request; see `core.persistence.saved_container_settings`."""


@dataclass(slots=True)
class PendingDetach:
    """Addresses that are being removed from an interface."""

    addresses: tuple[str, ...]
    """CIDRs."""
    requests: tuple[RequestId, ...]
    """Requests that are answered when it is done."""
    is_ended: bool = False
    """The container has exited, so its addresses are released after a delay."""
    undone: AttachRequested | None = None
    """The failed request that is being rolled back, or None for a detach request or a reset."""


def problem_of(event: AttachRequested) -> str:
    """Return a validation error for a request, or an empty string."""
    container, ifname = event.container, event.ifname
    if container == EXPOSED[0] and (ifname, event.netns) != (EXPOSED[1], HOST_NETNS):
        return f"{container} refers to this host, not to a container; use 'weave expose'"
    if not 0 < len(container.encode()) <= CONTAINER_SIZE_MAX or "/" in container or "\0" in container:
        return (
            f"a container name must be 1 to {CONTAINER_SIZE_MAX} bytes long and must not contain '/': "
            f"{container[:CONTAINER_SIZE_MAX]!r}"
        )
    if not 0 < len(ifname.encode()) <= IFNAME_SIZE_MAX or not ifname.isprintable() or any(c in ifname for c in "/ :"):
        return (
            f"an interface name must be 1 to {IFNAME_SIZE_MAX} bytes long and must not contain '/', ':' or spaces: "
            f"{ifname[:32]!r}"
        )
    if event.mac and not MAC.fullmatch(event.mac):
        return f"{event.mac[:64]!r} is not a valid unicast MAC address, such as 02:00:00:00:00:01"
    if event.network and (event.netns or event.addresses):
        return "a container on a network of the driver weavenet cannot choose its address"
    if len(event.network.encode(errors="replace")) > NETWORK_SIZE_MAX or not event.network.isprintable():
        return f"the name of a network must be printable, and at most {NETWORK_SIZE_MAX} bytes long: rename it"
    if not event.netns:
        few = len(event.addresses) <= HANDED_ADDRESSES_MAX
        return (
            ""
            if few
            else f"an interface that the container runtime configures can have at most {HANDED_ADDRESSES_MAX} addresses"
        )
    if not event.netns.startswith("/") or len(event.netns.encode()) > NETNS_SIZE_MAX or not event.netns.isprintable():
        text = event.netns[:NETNS_SIZE_MAX]
        return f"the network namespace must be an absolute path of at most {NETNS_SIZE_MAX} bytes: {text!r}"
    return settings_problem_of(event.settings)


def conflict_of(event: AttachRequested, record: AttachmentRecord | None) -> str:
    """Return why a request conflicts with the existing interface, or an empty string."""
    if record is None:
        return ""
    if not event.netns:
        return f"{event.container} already has an interface {event.ifname}"
    if event.mac not in ("", record.mac):
        return f"{event.ifname} of {event.container} has the MAC address {record.mac}; detach it first"
    return ""


def detach_problem_of(event: DetachRequested, record: AttachmentRecord | None) -> str:
    """Return why an interface cannot be detached, or an empty string."""
    if (event.container, event.ifname) == EXPOSED or (record is not None and record.netns):
        return ""
    if record is None:
        return f"{event.container} has no interface {event.ifname} on the network; see 'weave ps'"
    return f"{event.ifname} of {event.container} is managed by Docker: use 'docker network disconnect'"


def busy(event: AttachRequested | DetachRequested) -> str:
    """Return the error message for an interface that another request is changing."""
    return f"{event.ifname} of {event.container} is being changed by another request; try again later"


def is_attachment(key: str, record: AttachmentRecord) -> bool:
    """Validate an attachment from a previous incarnation, which comes from a peer and is therefore untrusted."""
    container, ifname = read_attachment_key(key)
    if exceeds_address_limit((container, ifname), len(record.addresses)):
        return False
    handed = record.mac if not record.netns else ""
    request = AttachRequested(
        NOBODY, container, ifname, record.netns, record.addresses, record.multicast_route, mac=handed
    )
    return not problem_of(request) and (container == EXPOSED[0] or MAC.fullmatch(record.mac) is not None)


ADDRESSES_MAX = 64
"""Addresses of a container's interface: the data path has room for that many subnets."""
EXPOSED_MAX = 256
"""Addresses of an exposed host: all are in one fact, which has 16 KiB."""
HOSTS_ONLY_MAX = 2
"""Subnets of up to this size have no reserved network or broadcast address."""
_SPECIAL = tuple(
    (subnet_of(text), what)
    for text, what in (
        ("0.0.0.0/8", "an address in 0.0.0.0/8"),
        ("127.0.0.0/8", "a loopback address"),
        ("224.0.0.0/4", "a multicast address"),
        ("240.0.0.0/4", "a reserved address"),
    )
)
"""Special IPv4 addresses; those of IPv6 are refused by `unusable_address_reason`. Source: IANA's registry of special
IPv4 addresses.
"""


def parse_addresses(config: Config, texts: tuple[str, ...]) -> tuple[tuple[Subnet, ...], tuple[Cidr, ...]]:
    """Return the subnets in which to allocate any free address, and the specific addresses that are requested.

    No arguments means `net:default`. Raises: ValueError, with a message for the user.
    """
    subnets: OrderedSet[Subnet] = OrderedSet()
    cidrs: OrderedSet[Cidr] = OrderedSet()
    for text in texts or ("net:default",):
        if text.startswith("net:"):
            if config.universe is None:
                raise ValueError(IPAM_DISABLED)
            rest = text.removeprefix("net:")
            subnets.add_all(config.subnets if rest == "default" else subnets_of(rest))
        else:
            if "/" not in text:
                raise ValueError(f"{text} has no prefix length; use CIDR notation, such as 10.2.1.5/24")
            cidr = cidr_of(text.removeprefix("ip:"))
            if unusable_address_reason(cidr.address):
                raise ValueError(f"{cidr}: {unusable_address_reason(cidr.address)}")
            cidrs.add(cidr)
    return tuple(subnets), tuple(cidrs)


def select_addresses(config: Config, texts: tuple[str, ...], had: Iterable[str]) -> tuple[str, ...]:
    """Return the addresses of an interface that match the arguments. Raises: ValueError."""
    subnets, cidrs = parse_addresses(config, texts)
    named = {str(cidr): None for cidr in cidrs}
    return tuple(text for text in had if text in named or any(cidr_of(text).address in subnet for subnet in subnets))


def check_limits(
    attachment: AttachmentId, had: Iterable[str], subnets: Iterable[Subnet], cidrs: tuple[Cidr, ...]
) -> None:
    """Check the addresses that an interface is to get in addition to those it `had`. Raises: ValueError."""
    for cidr in cidrs:
        if cidr.prefix == 0:
            raise ValueError(f"{cidr}: a prefix length of 0 matches every address; use a longer prefix")
        problem = unassignable_reason(cidr)
        if problem:
            raise ValueError(f"{cidr} {problem}")
    combined = dict.fromkeys((*map(cidr_of, had), *cidrs))
    count = len(combined) + sum(all(cidr.address not in subnet for cidr in combined) for subnet in subnets)
    if exceeds_address_limit(attachment, count):
        most = EXPOSED_MAX if attachment == EXPOSED else ADDRESSES_MAX
        raise ValueError(f"too many addresses: {count} (limit {most} per interface)")


def unassignable_reason(cidr: Cidr) -> str:
    """Return why an address cannot be assigned to an interface, or an empty string.

    In subnets of one or two addresses, all are usable. Source: RFC 3021 (IPv4 /31), RFC 6164 (IPv6 /127), and RFC 4291
    §2.6.1 (the subnet-router anycast address).
    """
    for subnet, what in _SPECIAL:
        if cidr.address in subnet:
            return f"is {what} and cannot be assigned to an interface"
    subnet = cidr.subnet
    if subnet.size <= HOSTS_ONLY_MAX:
        return ""
    hint = f"to get any free address in the subnet, use net:{subnet}"
    if cidr.address == subnet.lo:
        return f"is {'the network address' if is_v4(cidr.address) else 'the subnet-router anycast address'}; {hint}"
    if is_v4(cidr.address) and cidr.address == subnet.hi - 1:
        return f"is the broadcast address of its subnet; {hint}"
    return ""


def exceeds_address_limit(attachment: AttachmentId, count: int) -> bool:
    """Return whether a number of addresses is more than an interface may have."""
    return count > (EXPOSED_MAX if attachment == EXPOSED else ADDRESSES_MAX)
