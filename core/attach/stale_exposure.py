"""Drops this host's own overlay addresses (`weave expose`) if the host was removed from the network while it was down.

Removing a host (`weave rmpeer`) transfers its address ranges to another host. If the removed host boots again, its
saved state would put its old addresses back on the bridge, although they may now be in use elsewhere. This module
deletes those addresses from the saved state.
"""

from core.component import Component
from core.context import Context
from core.events import ContainerGone, KernelDumped
from core.facts.keys import attachment_key, retired_key
from core.facts.types import AttachmentRecord, RetiredRecord
from core.kernel.nat_objects import BridgeAddress
from core.kernel.plan import EXPOSED
from core.kernel.scope import EVERYTHING
from core.log_level import LogLevel


class StaleExposure(Component):
    """Decides once, after this host has synchronised with its neighbours and dumped the kernel.

    If the kernel still has the addresses, the host was removed while it was running. The addresses then stay, and the
    conflict is reported to the operator.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._was_removed: bool | None = None
        self._earlier_removals = self._removals()
        self._is_exposed: bool | None = None if context.config.datapath else True

    def facts_changed(self) -> None:
        """Record whether this host was removed, once it is in sync.

        After its next write it no longer counts as removed. Neither does it if its last writes never reached the
        remover, but that removal is then missing from its journal.
        """
        if self._was_removed is None and self._context.in_sync:
            has_new_removal = any(record not in self._earlier_removals for record in self._removals())
            self._was_removed = has_new_removal or self._context.me in self._context.removed_peers()
            self._decide()

    def kernel_dumped(self, event: KernelDumped) -> None:
        """Note whether the host is still exposed. Call this before anything in the kernel is changed."""
        if self._is_exposed is None and (event.of or EVERYTHING).is_everything:
            self._is_exposed = any(isinstance(item, BridgeAddress) for item in event.objects)
            self._decide()

    def _removals(self) -> list[RetiredRecord]:
        """Return the known removals of this host's present incarnation."""
        facts, own_key = self._context.facts, retired_key(self._context.me)
        records = (record for _, key, record in facts.all(RetiredRecord) if key == own_key)
        return [record for record in records if record.incarnation == facts.me.incarnation]

    def _decide(self) -> None:
        if not self._was_removed or self._is_exposed is not False:
            return
        record = self._context.facts.get(self._context.me, attachment_key(*EXPOSED), AttachmentRecord)
        if record is None:
            return
        self._context.mark("returned.not-exposed")
        had = " ".join(record.addresses)
        text = (
            f"{had} is no longer exposed: this host was removed while it was down, so another host may own the address"
        )
        self._context.log(LogLevel.WARNING, f"{text}; run 'weave expose' to get a new one")
        self._context.following.append(ContainerGone(EXPOSED[0], is_removed=True))
