"""Stores the routes, MTU and bandwidth limits that a request, typically from CNI, specifies for an interface.

The settings are saved and deleted in the same disk commit as the record of the interface itself. They are part of the
interface's desired kernel state, so an interface that has to be recreated regains them.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain

from core.context import Context
from core.defaults import MTU_MIN
from core.events import AttachRequested
from core.facts.keys import interface_key
from core.facts.types import InterfaceRecord, gone, put
from core.kernel.objects import ContainerRoute, ContainerVeth, KernelObject
from core.kernel.plan import AttachmentId
from core.types import address_of, address_text, cidr_of, is_v4

ROUTES_MAX = 64
"""The maximum number of routes per interface. The fact is limited to 16 KiB, and containers need only a few."""
LIMITS, NUMBER_MAX = 4, (1 << 40) - 1
"""The number of bandwidth limit values, and their maximum (one terabit)."""


def route_of(text: str) -> tuple[str, str]:
    """Return destination and gateway of a route, in their normal form. Raises: ValueError."""
    destination, _, gateway = text.partition(" ")
    subnet, address = cidr_of(destination), address_of(gateway)
    if is_v4(subnet.address) != is_v4(address):
        raise ValueError(f"a route to {destination} cannot use the gateway {gateway}: one is IPv4, the other IPv6")
    if subnet.address != subnet.subnet.lo:
        raise ValueError(f"the destination {destination} has host bits set; use {subnet.subnet}")
    return str(subnet), address_text(address)


def are_limits(numbers: tuple[int, ...]) -> bool:
    """Return whether these numbers are valid bandwidth limits."""
    return not numbers or (len(numbers) == LIMITS and all(0 <= number <= NUMBER_MAX for number in numbers))


def settings_problem_of(settings: InterfaceRecord | None) -> str:
    """Return a validation error for the requested routes, MTU and limits, or an empty string."""
    if settings is None:
        return ""
    if settings.mtu and settings.mtu < MTU_MIN:
        return f"MTU {settings.mtu} is too small: the minimum is {MTU_MIN}"
    if len(settings.routes) > ROUTES_MAX:
        return f"too many routes: {len(settings.routes)} (limit {ROUTES_MAX} per interface)"
    if not are_limits(settings.limits):
        return (
            f"invalid bandwidth limits: expected a rate and a burst for each direction, from 0 to {NUMBER_MAX}, got "
            f"{settings.limits}"
        )
    try:
        for text in settings.routes:
            route_of(text)
    except ValueError as error:
        return f"invalid route: {error}"
    return ""


def with_link_settings(pair: ContainerVeth, record: InterfaceRecord) -> ContainerVeth:
    """Return a veth pair with the configured MTU, bandwidth limits and owner."""
    mtu = min(record.mtu, pair.mtu) if record.mtu >= MTU_MIN else pair.mtu
    limits = record.limits if are_limits(record.limits) else ()
    return replace(pair, mtu=mtu, limits=limits, is_runtime_owned=record.is_runtime_owned)


class InterfaceSettings:
    """Reads and writes `InterfaceRecord` facts. It is stateless, so each component can have its own instance.

    `Attachments` calls `record` when it writes an attachment, and `Interfaces` calls `forget` when it deletes one.
    """

    def __init__(self, context: Context) -> None:
        self._context = context

    def record(self, event: AttachRequested) -> None:
        """Save the request's settings, if it has any."""
        if event.settings is not None and event.settings != self.of((event.container, event.ifname)):
            self._context.write(put(interface_key(event.container, event.ifname), event.settings))

    def adopt(self, attachment: AttachmentId, objects: Iterable[KernelObject]) -> None:
        """Save the routes, limits and owner that the kernel has for an orphaned interface."""
        routes, limits, is_runtime_owned = list[str](), tuple[int, ...](), False
        for item in objects:
            if isinstance(item, ContainerRoute) and item.gateway:
                routes.append(f"{item.destination} {item.gateway}")
            elif isinstance(item, ContainerVeth):
                limits, is_runtime_owned = item.limits, item.is_runtime_owned
        if routes or limits or is_runtime_owned:
            record = InterfaceRecord("", tuple(routes), 0, limits, is_runtime_owned)
            self._context.write(put(interface_key(*attachment), record))

    def forget(self, attachment: AttachmentId) -> None:
        """Delete an interface's settings."""
        if self.of(attachment) is not None:
            self._context.write(gone(interface_key(*attachment), InterfaceRecord))

    def applied(self, objects: Iterable[KernelObject]) -> tuple[KernelObject, ...]:
        """Return the objects of interfaces with their settings.

        A configured route replaces the agent's own route to the same destination, because the kernel keeps only one.
        """
        by_key: dict[tuple[str, ...], KernelObject] = {}
        for item in chain.from_iterable(map(self._apply, objects)):
            # The configured routes follow their veth pair directly, so they come first.
            by_key.setdefault(item.key, item)
        return tuple(by_key.values())

    def _apply(self, item: KernelObject) -> Iterator[KernelObject]:
        record = self.of((item.container, item.ifname)) if isinstance(item, ContainerVeth) else None
        if record is None or not isinstance(item, ContainerVeth):
            yield item
            return
        yield with_link_settings(item, record)
        routes = dict[str, str]()
        for text in record.routes:
            try:
                destination, gateway = route_of(text)
            except ValueError:
                # Facts of a previous incarnation come from neighbours, so they are not trusted.
                continue
            routes.setdefault(destination, gateway)
        for destination, gateway in routes.items():
            yield ContainerRoute(item.container, item.ifname, item.netns, destination, gateway)

    def of(self, attachment: AttachmentId) -> InterfaceRecord | None:
        """Return an interface's settings, or None if it has none, as most do."""
        return self._context.facts.get(self._context.me, interface_key(*attachment), InterfaceRecord)
