"""Implements `weave expose`: the host's own overlay addresses, and the NAT and forwarding rules for external traffic.

The host is attached like a container, with the ID `EXPOSED`, so `core.attach.attachments` allocates and records its
addresses and responds to the request. This module adds the host's bridge addresses and firewall rules, and the
per-subnet options, such as masquerading. All rules form one object (`NatRules`), because they are replaced in one
nftables transaction.

Source: `weave expose` and the iptables chains WEAVE and WEAVE-EXPOSE of Weave Net (net/bridge.go).
"""

from __future__ import annotations

from collections.abc import Iterator

from core.component import Component
from core.context import Context
from core.events import AttachRequested
from core.facts.keys import closed_key, unmasked_key
from core.facts.types import AttachmentRecord, ClosedRecord, UnmaskedRecord, gone, put
from core.ipam.allocation.allocator import Allocator
from core.kernel.nat_objects import BridgeAddress, NatRules
from core.kernel.objects import KernelObject
from core.kernel.plan import EXPOSED
from core.types import Address, address_text, cidr_of

HOST_NETNS = "/proc/self/ns/net"
"""The network namespace of an exposed host: the agent's own."""


class Exposure(Component):
    """Kernel objects and options of an exposed host."""

    def __init__(self, context: Context, allocator: Allocator) -> None:
        self._context = context
        self._allocator = allocator
        self._local_seen: tuple[str, ...] = ()

    def facts_changed(self) -> None:
        """Trigger reconciliation when this host's IP ranges change, if `--no-masq-local` makes the rules depend on
        them."""
        if self._context.config.no_masq_local and self._local() != self._local_seen:
            self._local_seen = self._local()
            self._context.kernel.dirty(EXPOSED)

    def objects(self, record: AttachmentRecord) -> Iterator[KernelObject]:
        """Yield the kernel objects of an exposed host; none if it has no address."""
        if not record.addresses:
            return
        config = self._context.config
        facts, me = self._context.facts, self._context.me
        unmasked = {body.subnet: None for _, body in facts.of(me, UnmaskedRecord)}
        closed_subnets = {body.subnet: None for _, body in facts.of(me, ClosedRecord)}
        subnets = _subnets(record.addresses)
        networks = tuple(subnet for subnet in subnets if subnet not in closed_subnets)
        masqueraded = tuple(network for network in networks if network not in unmasked)
        closed = tuple(subnet for subnet in subnets if subnet in closed_subnets)
        yield NatRules(config.bridge, networks, masqueraded, self._local() if config.no_masq_local else (), closed)
        for cidr in record.addresses:
            yield BridgeAddress(config.bridge, cidr)

    def record_options(self, event: AttachRequested, cidrs: tuple[str, ...], before: tuple[str, ...]) -> None:
        """Record the options of newly exposed subnets. The most recent request wins.

        `before` lists the host's previous addresses. An exposed subnet stays exposed when a service requests an address
        in it.
        """
        at_ms, had = self._context.at.wall_ms, _subnets(before)
        for subnet in _subnets(cidrs):
            if event.is_closed and subnet in had:
                continue
            self._record(unmasked_key(subnet), UnmaskedRecord(subnet, at_ms), is_so=not event.masquerade)
            self._record(closed_key(subnet), ClosedRecord(subnet, at_ms), is_so=event.is_closed)

    def hidden(self, cidrs: tuple[str, ...]) -> None:
        """Delete the options of subnets without an exposed address; `cidrs` are those still exposed."""
        kept = _subnets(cidrs)
        facts, me = self._context.facts, self._context.me
        records: tuple[tuple[str, UnmaskedRecord | ClosedRecord], ...]
        records = (*facts.of(me, UnmaskedRecord), *facts.of(me, ClosedRecord))
        for key, body in records:
            if body.subnet not in kept:
                self._context.write(gone(key, type(body)))

    def _record(self, key: str, record: UnmaskedRecord | ClosedRecord, *, is_so: bool) -> None:
        before = self._context.facts.get(self._context.me, key, type(record))
        if is_so and before is None:
            self._context.write(put(key, record))
        elif not is_so and before is not None:
            self._context.write(gone(key, type(record)))

    def _local(self) -> tuple[str, ...]:
        """Return the ranges that this host owns, as `first-last`."""
        ring = self._allocator.ring
        ranges = () if ring is None else ring.view().owned_by(self._context.me)
        return tuple(f"{address_text(lo)}-{address_text(Address(hi - 1))}" for lo, hi in ranges)


def _subnets(cidrs: tuple[str, ...]) -> tuple[str, ...]:
    """Return the sorted, unique subnets of these addresses."""
    return tuple(sorted({str(cidr_of(text).subnet): None for text in cidrs}))
