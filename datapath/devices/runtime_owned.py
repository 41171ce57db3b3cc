"""Leaves the container end of a veth pair to its container runtime, once the agent has configured it.

After a CNI ADD, runtimes and chained plugins rename the interface, change its MAC address and MTU, and take its
addresses and routes away. `container_interfaces` therefore treats such a pair by these rules:

- It is observed as the agent has configured it (`applied_settings`), and not as it is now. The reconciler thus sees no
  difference to repair, and nothing that a container does reaches the agent's records.
- Each object is recorded after it was created, so an interrupted setup is completed.
- When the desired state changes, the container end follows only where it still has what the agent has set. An object
  that is missing when it is withdrawn is recorded as `TAKEN`, and is never created again.
- The records have room for about a dozen addresses and routes. Further ones are `UNLISTED`: they are observed in the
  container, so the agent restores them, as it does for any other pair.

The container end is found by its index, whatever its name. If it has left the namespace, only the records change.
"""

import errno
import functools
import ipaddress
import socket
from collections.abc import Callable, Iterator
from dataclasses import replace

from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import ContainerAddress, ContainerLinkUp, ContainerRoute, ContainerVeth
from datapath.devices import applied_settings, pair_mtus
from datapath.devices.applied_settings import SIZE_MAX_BYTES, AppliedSettings, Record
from datapath.devices.bandwidth_limits import set_limits
from datapath.netlink import interfaces
from datapath.netlink.interfaces import Interface
from datapath.netns import has_ended, run_in

MAC, LIMITS, ADDRESS, UP, ROUTE = "mac", "limits", "address", "up", "route"
"""The kinds of records. A pair belongs to its runtime if it has a `MAC` record."""
LEAVING, TAKEN = "leaving", "taken"
"""Records about an object that the agent is withdrawing, and about one that the runtime had removed before."""
UNLISTED = "unlisted"
"""The record that not all objects of a kind, `ADDRESS` or `ROUTE`, have a record."""
LISTED_SIZE_MAX_BYTES = SIZE_MAX_BYTES * 3 // 4
"""No address or route is recorded beyond this size. The rest is for the other kinds of records."""

InnerObject = ContainerAddress | ContainerLinkUp | ContainerRoute


def hand_over(link: Interface, pair: ContainerVeth) -> None:
    """Record that a new pair belongs to its runtime, given its host end. Raises: OSError."""
    try:
        AppliedSettings(link, []).add((pair_mtus.APPLIED, str(pair.mtu)), *_limit_records(pair), (MAC, pair.mac))
    except OSError as error:
        # Without alternative names, the pair is repaired like any other.
        if error.errno != errno.EOPNOTSUPP:
            raise


def mac_of(applied: AppliedSettings) -> str:
    """Return the MAC address with which a runtime's pair was created; empty for any other pair."""
    return next((mac for (mac,) in applied.values(MAC)), "")


def limits_of(applied: AppliedSettings) -> tuple[int, ...]:
    """Return the bandwidth limits that were applied."""
    return tuple(int(number) for numbers in applied.values(LIMITS) for number in numbers)


def objects_of(applied: AppliedSettings, container: str, ifname: str, netns: str) -> Iterator[InnerObject]:
    """Yield the objects that were applied."""
    for (cidr,) in applied.values(ADDRESS):
        yield ContainerAddress(container, ifname, netns, cidr)
    if (UP,) in applied.records:
        yield ContainerLinkUp(container, ifname, netns)
    for destination, gateway in applied.values(ROUTE):
        yield ContainerRoute(container, ifname, netns, destination, gateway)


def has_unlisted(applied: AppliedSettings) -> bool:
    """Return whether some objects must be observed in the container."""
    return bool(applied.values(UNLISTED))


def is_unlisted(applied: AppliedSettings, item: InnerObject) -> bool:
    """Return whether the records leave it open if an object was applied."""
    identity = _identity(item)
    is_listed = any(record[: len(identity)] == identity for record in applied.records)
    return not is_listed and (UNLISTED, identity[0]) in applied.records


def container_end(host_end: Interface, netns: str) -> Interface | None:
    """Return the container end under its present name; None if it has left the namespace. Raises: OSError."""
    return run_in(netns, lambda: interfaces.find_local_peer(host_end))


def update_link(applied: AppliedSettings, wanted: ContainerVeth) -> None:
    """Apply a new MTU, unless the runtime has set its own, and new bandwidth limits. Raises: OSError."""
    pair_mtus.follow(applied, wanted.mtu, lambda: wanted.netns)
    if limits_of(applied) != wanted.limits:
        inner = container_end(applied.link, wanted.netns)
        applied.discard(*((LIMITS, *values) for values in applied.values(LIMITS)))
        if inner is not None:
            run_in(wanted.netns, lambda: set_limits(inner.name, wanted.limits))
        applied.add(*_limit_records(wanted))


def creating[T: InnerObject](create: Callable[[T], bool]) -> Callable[[T], bool]:
    """Make a function that creates an object on a container end follow this module's rules."""

    @functools.wraps(create)
    def create_once(item: T) -> bool:
        applied = applied_settings.read(host_ifname(item.container, item.ifname))
        if applied is None or not mac_of(applied):
            return create(item)
        if _record(item) in applied.records:
            return False
        inner = container_end(applied.link, item.netns)
        if inner is not None and not _is_taken(item, applied, inner):
            create(replace(item, ifname=inner.name))
        _note_applied(applied, item)
        return True

    return create_once


def removing[T: InnerObject](remove: Callable[[T], bool]) -> Callable[[T], bool]:
    """Make a function that removes an object from a container end follow this module's rules."""

    @functools.wraps(remove)
    def withdraw(item: T) -> bool:
        applied = applied_settings.read(host_ifname(item.container, item.ifname))
        if applied is None or not mac_of(applied):
            return remove(item)
        if _record(item) not in applied.records and not is_unlisted(applied, item):
            return False
        inner = None if has_ended(item.netns) else container_end(applied.link, item.netns)
        if is_unlisted(applied, item):
            return inner is not None and remove(replace(item, ifname=inner.name))
        leaving = (LEAVING, *_identity(item))
        if inner is not None and run_in(item.netns, lambda: _has(inner, item)):
            applied.add(leaving)
            remove(replace(item, ifname=inner.name))
        elif leaving not in applied.records:
            applied.add((TAKEN, *_identity(item)))
        applied.discard(_record(item), leaving)
        return True

    return withdraw


def _note_applied(applied: AppliedSettings, item: InnerObject) -> None:
    """Record an object, or that there is no room for it."""
    record = _record(item)
    has_room = applied.size_bytes((*applied.records, record)) <= LISTED_SIZE_MAX_BYTES
    applied.add(record if has_room or record == (UP,) else (UNLISTED, record[0]))


def _is_taken(item: InnerObject, applied: AppliedSettings, inner: Interface) -> bool:
    """Return whether the runtime has removed an object, or has set the link down, which then accepts no route."""
    is_set_down = (UP,) in applied.records and not inner.is_up
    return (TAKEN, *_identity(item)) in applied.records or (isinstance(item, ContainerRoute) and is_set_down)


def _has(inner: Interface, item: InnerObject) -> bool:
    """Return whether a container end has an object. Runs in its namespace."""
    if isinstance(item, ContainerAddress):
        return any(address.cidr == item.cidr for address in interfaces.addresses(inner.index))
    if isinstance(item, ContainerRoute):
        destination = ipaddress.ip_network(item.destination)
        routes = interfaces.routes(socket.AF_INET if destination.version == 4 else socket.AF_INET6, inner.index, 0)
        return any((route.destination, route.gateway) == (destination, item.gateway) for route in routes)
    return inner.is_up


def _record(item: InnerObject) -> Record:
    return (*_identity(item), item.gateway) if isinstance(item, ContainerRoute) else _identity(item)


def _identity(item: InnerObject) -> Record:
    if isinstance(item, ContainerAddress):
        return (ADDRESS, item.cidr)
    return (ROUTE, item.destination) if isinstance(item, ContainerRoute) else (UP,)


def _limit_records(pair: ContainerVeth) -> list[Record]:
    return [(LIMITS, *map(str, pair.limits))] if pair.limits else []
