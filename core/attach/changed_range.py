"""Removes or updates this host's own addresses on the bridge (`weave expose`) after `--ipalloc-range` has changed.

A bridge address gives the host a route to its subnet. The range is usually changed because it overlaps another network,
so the route to the old range must not remain. An address outside the new range is removed, and an address inside it
gets the new prefix length.
"""

from collections.abc import Iterator

from core.attach.exposure import HOST_NETNS
from core.component import Component
from core.context import Context
from core.events import AttachRequested, DetachRequested
from core.facts.derived import Memo
from core.facts.keys import address_key, attachment_key, closed_key, decided_key, is_decided_key, unmasked_key
from core.facts.types import AddressRecord, AttachmentRecord, ClosedRecord, SeedAccepted, UnmaskedRecord
from core.ipam.address_range import Universe
from core.kernel.plan import EXPOSED
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.persistence.previous_incarnations import has_recovered
from core.types import NOBODY, Cidr, cidr_of

_EXPOSED_KEY = attachment_key(*EXPOSED)


class ChangedRange(Component):
    """Requests the removal of each outdated address.

    There are three exceptions:
    - If the new range contains the whole old range, the old prefix length stays, because the operator might now use the
      old range as a subnet. This exception does not apply to Kubernetes nodes.
    - An address that was assigned manually, outside any range, is kept.
    - No address is changed while a local container still needs it as its gateway.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._replaceable = Memo(context.facts, self._find_replaceable)
        self._requested: OrderedSet[Cidr] = OrderedSet()

    def facts_changed(self) -> None:
        """Replace each outdated address as soon as no container needs it."""
        context, universe = self._context, self._context.config.universe
        if universe is None or not (outdated := self._replaceable(universe)):
            return
        for old, new in outdated if context.has_claimed and has_recovered(context) else ():
            if old not in self._requested:
                self._requested.add(old)
                self._replace(old, new, universe)

    def _find_replaceable(self, universe: Universe) -> list[tuple[Cidr, Cidr | None]]:
        return [(old, new) for old, new in self._outdated(universe) if not self._is_needed(old, new)]

    def _outdated(self, universe: Universe) -> Iterator[tuple[Cidr, Cidr | None]]:
        """Yield each outdated address with its replacement, if it has one."""
        facts, me, config = self._context.facts, self._context.me, self._context.config
        record = facts.get(me, _EXPOSED_KEY, AttachmentRecord)
        for cidr in map(cidr_of, () if record is None else record.addresses):
            if facts.get(me, address_key(EXPOSED[0], cidr.address), AddressRecord) is None:
                continue
            if cidr.address not in universe:
                yield cidr, None
            elif (config.is_node or not universe.within(cidr.subnet.lo, cidr.subnet.hi)) and self._has_old_prefix(cidr):
                subnet = next((subnet for subnet in config.subnets if cidr.address in subnet), None)
                yield cidr, None if subnet is None else Cidr(cidr.address, subnet.prefix)

    def _has_old_prefix(self, cidr: Cidr) -> bool:
        """Return whether the subnet of an address is a range that this host has allocated from, but no longer does."""
        keys = (key for key, _ in self._context.facts.of(self._context.me, SeedAccepted) if is_decided_key(key))
        parts = (part for key in keys for part in key.removeprefix(decided_key("")).split(","))
        config = self._context.config
        assert config.universe is not None, "a host without a range has no outdated addresses"
        return cidr.subnet not in (*config.subnets, *config.universe.parts) and str(cidr.subnet) in parts

    def _is_needed(self, old: Cidr, new: Cidr | None) -> bool:
        """Return whether a local container is in the old subnet, and the new one does not cover it. O(containers)."""
        records = self._context.facts.of(self._context.me, AttachmentRecord)
        cidrs = (cidr_of(text) for key, record in records if key != _EXPOSED_KEY for text in record.addresses)
        return any(cidr.subnet == old.subnet and (new is None or cidr.address not in new.subnet) for cidr in cidrs)

    def _replace(self, old: Cidr, new: Cidr | None, universe: Universe) -> None:
        context = self._context
        context.following.append(DetachRequested(NOBODY, *EXPOSED, (str(old),)))
        change = f"the address range is now {universe}, so {old} on the bridge"
        if new is None:
            context.log(LogLevel.WARNING, f"{change} is removed; 'weave expose' allocates an address in the new range")
            return
        context.log(LogLevel.INFO, f"{change} becomes {new}")
        masquerade = context.facts.get(context.me, unmasked_key(str(old.subnet)), UnmaskedRecord) is None
        is_closed = context.facts.get(context.me, closed_key(str(old.subnet)), ClosedRecord) is not None
        context.following.append(
            AttachRequested(
                NOBODY, *EXPOSED, HOST_NETNS, (str(new),), False, masquerade=masquerade, is_closed=is_closed
            )
        )
