"""Chooses whether an export keeps its clients' addresses, or masquerades them.

The command chooses once, from the facts that its host has, and the result is stored in the service. Nothing changes it
later, because a server may rely on either mode. An export to containers masquerades only on request: if no return path
can exist (`core.services.return_paths`), the command is refused.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from core.defaults import EXPOSED_HOLDER
from core.facts.types import ServiceRecord
from core.services.attached_targets import AttachedTargets
from core.services.exporting_hosts import ExportingHosts
from core.services.listen_address import is_on_loopback
from core.services.registry import EXPORT, IMPORT, ServiceRegistry
from core.services.target import Target, target_of
from core.types import is_v4

CONSEQUENCE = "every client appears as the exporting host, which is inside the target's own subnet"


class Choice(NamedTuple):
    """The mode of an export whose command has named none."""

    keeps_client_address: bool
    remark: str = ""
    """Why it masquerades, for the user."""


class ClientAddressModes:
    """The choices for one command or view. A query is O(hosts) for each target."""

    def __init__(self, registry: ServiceRegistry) -> None:
        self._registry = registry
        self._attached = AttachedTargets(registry.context)
        self._hosts = ExportingHosts(registry.context)

    def choose(self, export: ServiceRecord) -> Choice:
        """Return the mode of a definition that is about to be written.

        It inherits the mode of the export that it replaces, so that repeating a command changes nothing.
        Raises: ValueError if only masquerading would work, and the user has to ask for it.
        """
        if is_on_loopback(export.listen_address):
            # Its clients are the exporting host, so there is nothing to remark.
            return Choice(False)
        if self._inherits_return_paths(export):
            return Choice(True)
        name, obstacle = export.name, self.obstacle(export)
        if self.leads_only_to_hosts(export):
            return Choice(False, f"{name} masquerades its clients, because {self._first_host(export)}; {CONSEQUENCE}")
        if self._inherits_masquerading(export):
            advice = "" if obstacle else "; to change that, add --keep-client-address"
            return Choice(False, f"{name} still masquerades its clients, so {CONSEQUENCE}{advice}")
        if obstacle:
            raise ValueError(_refusal(export, obstacle))
        return Choice(True)

    def check_keeping(self, export: ServiceRecord) -> None:
        """Raise a ValueError if `--keep-client-address` cannot take effect. IPv6 endpoints are merely left unused."""
        obstacle = self._hosts.obstacle(export) or self._first_host(export)
        if obstacle and not self._inherits_return_paths(export):
            raise ValueError(_refusal(export, obstacle))

    def obstacle(self, export: ServiceRecord) -> str:
        """Return why some connections of an export could have no return path; empty if all can."""
        if is_on_loopback(export.listen_address):
            return "its clients are on loopback"
        if ":" in export.listen_address:
            return "it listens on an IPv6 address, and only IPv4 has return paths"
        return self._hosts.obstacle(export) or self.unusable_target(export) or self._first_dual_stack_target(export)

    def unusable_target(self, export: ServiceRecord) -> str:
        """Return why a target could get no connections at all with their clients' addresses; empty if each can."""
        ipv6 = (text for text in export.targets if not any(self._are_ipv4(export, text)))
        return self._first_host(export) or next((f"{it} is IPv6, and only IPv4 has return paths" for it in ipv6), "")

    def leads_only_to_hosts(self, export: ServiceRecord) -> bool:
        """Return whether each target is known to be an import or an exposed host, and no container."""
        return all(self._host_reason(export, text) and not self._has_container(export, text) for text in export.targets)

    def could_keep(self) -> Iterator[ServiceRecord]:
        """Yield the masquerading exports that have no obstacle, each as it would be with the client's address."""
        for service in self._registry.all():
            if service.kind == EXPORT and not service.keeps_client_address and not self.obstacle(service):
                yield replace(service, keeps_client_address=True)

    def _inherits_return_paths(self, export: ServiceRecord) -> bool:
        """Return whether it replaces an export that keeps the address, and adds no obstacle of its own."""
        before = self._registry.get(export.name)
        if before is None or not before.keeps_client_address or ":" in export.listen_address:
            return False
        if export.hosts != before.hosts and self._hosts.obstacle(export):
            return False
        added = replace(export, targets=tuple(text for text in export.targets if text not in before.targets))
        if self.unusable_target(added):
            return False
        # A recreated container has another ID, but the same address families.
        return not self._first_dual_stack_target(added) or bool(self._first_dual_stack_target(before))

    def _inherits_masquerading(self, export: ServiceRecord) -> bool:
        """Return whether it replaces an export that has masqueraded outside clients to containers."""
        before = self._registry.get(export.name)
        if before is None or before.kind != EXPORT or before.keeps_client_address:
            return False
        if is_on_loopback(before.listen_address) or self.leads_only_to_hosts(before):
            return False
        # That mode may not have been the user's wish, so it ends with its reason.
        had_reason = bool(self.obstacle(before)) or (not before.hosts and bool(export.hosts))
        return not had_reason or bool(self.obstacle(export))

    def _first_host(self, export: ServiceRecord) -> str:
        """Describe the first target that is an import or a host; empty if there is none."""
        return next(filter(None, (self._host_reason(export, text) for text in export.targets)), "")

    def _host_reason(self, export: ServiceRecord, text: str) -> str:
        if self._is_import(export, target_of(text)):
            return f"{text} is an import, not a container"
        if any(held.holder == EXPOSED_HOLDER for held in self._attached.addresses_of(export, text)):
            return f"{text} is a host, not a container"
        return ""

    def _has_container(self, export: ServiceRecord, text: str) -> bool:
        return any(held.holder != EXPOSED_HOLDER for held in self._attached.addresses_of(export, text))

    def _is_import(self, export: ServiceRecord, target: Target) -> bool:
        name = target.host.partition(".")[0].lower()
        # An import with the export's own name is about to be replaced.
        other = self._registry.get(name) if target.address is None and name != export.name else None
        return other is not None and (other.kind, other.network) == (IMPORT, export.network)

    def _first_dual_stack_target(self, export: ServiceRecord) -> str:
        for text in export.targets:
            if not all(self._are_ipv4(export, text)):
                return (
                    f"{text} also serves IPv6 clients, and only IPv4 has return paths (to serve only IPv4, add "
                    "--keep-client-address)"
                )
        return ""

    def _are_ipv4(self, export: ServiceRecord, text: str) -> list[bool]:
        """Return that for each address of a target. A container that does not exist yet gets the default subnets."""
        if (address := target_of(text).address) is not None:
            return [is_v4(address)]
        if export.network:
            return [True]
        addresses = [held.cidr.address for held in self._attached.addresses_of(export, text)]
        defaults = [subnet.lo for subnet in self._registry.context.config.subnets]
        return [is_v4(address) for address in addresses or defaults] or [True]


def _refusal(export: ServiceRecord, obstacle: str) -> str:
    return (
        f"{export.name} cannot keep its clients' addresses: {obstacle}; nothing was changed. With --masquerade, "
        f"{CONSEQUENCE}; pass it only if the server does not trust that subnet"
    )
