"""Chooses whether an export keeps its clients' addresses, or masquerades them.

The command chooses once, from the facts that its host has, and the result is stored in the service. Nothing changes it
later, because a server may rely on either mode. An export keeps the address unless no return path can exist
(`core.services.return_paths`).
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from core.defaults import EXPOSED_HOLDER
from core.facts.types import ServiceRecord
from core.services.attached_targets import AttachedTargets
from core.services.listen_address import is_on_loopback
from core.services.registry import EXPORT, IMPORT, ServiceRegistry
from core.services.return_paths import EXPORTING_HOSTS_MAX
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

    def choose(self, export: ServiceRecord) -> Choice:
        """Return the mode of a definition that is about to be written.

        It inherits the mode of the export that it replaces, so that repeating a command changes nothing. The exception
        is a change that adds or removes the obstacles to a return path.
        """
        if is_on_loopback(export.listen_address):
            # Its clients are the exporting host, so there is nothing to remark.
            return Choice(False)
        before, obstacle = self._registry.get(export.name), self.obstacle(export)
        keeps = not obstacle
        if before is not None and before.kind == EXPORT and bool(self.obstacle(before)) == bool(obstacle):
            keeps = before.keeps_client_address and not _too_many_hosts(export)
        if keeps and ":" not in export.listen_address:
            return Choice(True)
        if obstacle:
            return Choice(False, f"{export.name} masquerades its clients, because {obstacle}; {CONSEQUENCE}")
        advice = "to change that, add --keep-client-address"
        return Choice(False, f"{export.name} still masquerades its clients, so {CONSEQUENCE}; {advice}")

    def obstacle(self, export: ServiceRecord) -> str:
        """Return why some connections of an export could have no return path; empty if all can."""
        if is_on_loopback(export.listen_address):
            return "its clients are on loopback"
        if ":" in export.listen_address:
            return "it listens on an IPv6 address, and only IPv4 has return paths"
        return _too_many_hosts(export) or self.unusable_target(export) or next(self._dual_stack_targets(export), "")

    def unusable_target(self, export: ServiceRecord) -> str:
        """Return why a target could get no connections at all with their clients' addresses; empty if each can."""
        for text in export.targets:
            if self._is_import(export, target_of(text)):
                return f"{text} is an import, not a container"
            if any(held.holder == EXPOSED_HOLDER for held in self._attached.addresses_of(export, text)):
                return f"{text} is a host, not a container"
            if not any(self._are_ipv4(export, text)):
                return f"{text} is IPv6, and only IPv4 has return paths"
        return ""

    def could_keep(self) -> Iterator[ServiceRecord]:
        """Yield the masquerading exports that have no obstacle, each as it would be with the client's address."""
        for service in self._registry.all():
            if service.kind == EXPORT and not service.keeps_client_address and not self.obstacle(service):
                yield replace(service, keeps_client_address=True)

    def _is_import(self, export: ServiceRecord, target: Target) -> bool:
        name = target.host.partition(".")[0].lower()
        # An import with the export's own name is about to be replaced.
        other = self._registry.get(name) if target.address is None and name != export.name else None
        return other is not None and (other.kind, other.network) == (IMPORT, export.network)

    def _dual_stack_targets(self, export: ServiceRecord) -> Iterator[str]:
        for text in export.targets:
            if not all(self._are_ipv4(export, text)):
                yield f"{text} also serves IPv6 clients, and only IPv4 has return paths (name its IPv4 address instead)"

    def _are_ipv4(self, export: ServiceRecord, text: str) -> list[bool]:
        """Return that for each address of a target. A container that does not exist yet gets the default subnets."""
        if (address := target_of(text).address) is not None:
            return [is_v4(address)]
        if export.network:
            return [True]
        addresses = [held.cidr.address for held in self._attached.addresses_of(export, text)]
        defaults = [subnet.lo for subnet in self._registry.context.config.subnets]
        return [is_v4(address) for address in addresses or defaults] or [True]


def _too_many_hosts(export: ServiceRecord) -> str:
    if 0 < len(export.hosts) <= EXPORTING_HOSTS_MAX:
        return ""
    return (
        f"it is on {len(export.hosts) or 'all'} hosts, and only up to {EXPORTING_HOSTS_MAX} hosts that --on names can "
        "have return paths"
    )
