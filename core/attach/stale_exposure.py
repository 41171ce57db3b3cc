"""Hides a host that was removed (`weave rmpeer`) while it was down, and comes back.

Its bridge had addresses, and the host that removed it has taken them over. The containers went with the machine, and
their addresses with them. But the exposed host is still recorded, and would put its old addresses on the bridge again.
So it is hidden, unless the kernel still has the addresses: then the host was removed while it ran, and the conflict is
left for people to see.

The decision is made once, when two things are known: what neighbours know of this host, and what the kernel holds.
"""

from __future__ import annotations

from core.component import Component
from core.context import Context
from core.events import ContainerGone, KernelDumped
from core.facts.keys import attachment_key
from core.facts.removed_peers import removed_peers
from core.facts.types import AttachmentRecord
from core.kernel.nat_objects import BridgeAddress
from core.kernel.part import EVERYTHING
from core.kernel.plan import EXPOSED
from core.log_level import LogLevel


class StaleExposure(Component):
    """The decision, and the two facts that it waits for."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._was_removed: bool | None = None
        self._is_exposed: bool | None = None if context.config.datapath else True

    def facts_changed(self) -> None:
        """Note whether we were removed, once we are in sync. Later we write facts again, and count as present."""
        if self._was_removed is None and self._context.in_sync:
            self._was_removed = self._context.me in removed_peers(self._context)
            self._decide()

    def kernel_dumped(self, event: KernelDumped) -> None:
        """Note whether the host is still exposed. Call this before anything in the kernel is changed."""
        if self._is_exposed is None and (event.of or EVERYTHING).is_everything:
            self._is_exposed = any(isinstance(item, BridgeAddress) for item in event.objects)
            self._decide()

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
        self._context.note(LogLevel.WARNING, f"{text}; run 'weave expose' to get a new one")
        self._context.following.append(ContainerGone(EXPOSED[0], is_removed=True))
