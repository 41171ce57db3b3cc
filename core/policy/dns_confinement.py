"""Decides which local containers resolve no external names, because their queries would carry data out.

    A container                              At the DNS server's addresses   At its DNS relay
    that is only on internal networks        refused                         left to Docker, as on its own networks
    whose policies allow no external address refused                         refused

The server knows a client by its source address. Policies prevent forged ones; for a container on internal networks,
`applied` does.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from core.component import Component
from core.context import Context
from core.effects import ConfineDnsClients
from core.events import DnsServerStarted
from core.facts.derived import Memo
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, ContainerRecord
from core.kernel.objects import KernelObject, LibnetworkVeth
from core.kernel.plan import AttachmentId
from core.policy.enforcement import Enforcement


class DnsConfinement(Component):
    """The confined clients, as they were last pushed. It comes after `Enforcement` and `Inventory`."""

    def __init__(self, context: Context, policy: Enforcement) -> None:
        self._context = context
        self._policy = policy
        self._internal = Memo(context.facts, self._find_internal)
        self._attachments = Memo(context.facts, self._find_attachments)
        self._clients = Memo(context.facts, self._find_clients)
        self._last_internal = self._internal()
        self._pushed: ConfineDnsClients | None = None
        """None until a DNS server has asked."""

    def server_started(self, _event: DnsServerStarted) -> None:
        """Push the clients to a DNS server that has just started, before it gets the names and begins to answer."""
        self._pushed = self._clients(self._policy.without_external_names)
        self._context.emit(self._pushed)

    def facts_changed(self) -> None:
        """Push a change, and reconcile the interfaces that have become internal or have ceased to be."""
        before, self._last_internal = self._last_internal, self._internal()
        if before is not self._last_internal:
            changed = before.symmetric_difference(self._last_internal)
            if attachments := [attachment for attachment in self._attachments() if attachment[0] in changed]:
                self._context.kernel.dirty(*attachments, is_awaited=True)
        if self._pushed is not None and (clients := self._clients(self._policy.without_external_names)) != self._pushed:
            self._pushed = clients
            self._context.emit(clients)

    def applied(self, objects: Iterable[KernelObject]) -> Iterator[KernelObject]:
        """Yield the objects of interfaces, with the flag of those that are internal."""
        internal = self._internal()
        for item in objects:
            if isinstance(item, LibnetworkVeth) and item.container in internal:
                yield replace(item, is_internal=True)
            else:
                yield item

    def _find_internal(self) -> frozenset[str]:
        records = self._context.facts.of(self._context.me, ContainerRecord)
        return frozenset(holder for _, record in records if record.is_internal for holder in record.holders)

    def _find_attachments(self) -> dict[AttachmentId, tuple[str, ...]]:
        records = self._context.facts.of(self._context.me, AttachmentRecord)
        return {read_attachment_key(key): record.addresses for key, record in records}

    def _find_clients(self, by_policy: tuple[str, ...]) -> ConfineDnsClients:
        confined = self._internal().union(by_policy)
        attachments = self._attachments().items() if confined else ()
        cidrs = (cidr for (holder, _), own in attachments if holder in confined for cidr in own)
        return ConfineDnsClients(tuple(sorted(cidr.partition("/")[0] for cidr in cidrs)), by_policy)
