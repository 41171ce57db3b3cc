"""Looks up the container interfaces that the agent manages, and compares them with the kernel's state.

The CNI and netavark plugins use these read-only queries. An attachment is the agent's record of one such interface.
"""

from collections.abc import Iterator

from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.shared.options.settings import Settings
from core.config import Config
from core.facts.keys import attachment_key, interface_key, read_attachment_key, workload_key
from core.facts.types import AttachmentRecord, ClosedRecord, InterfaceRecord, WorkloadRecord
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.plan import EXPOSED, AttachmentId, attachment_of
from core.kernel.scope import Part
from core.replica import Replica
from core.types import cidr_of

USUAL_NETWORK = "weave"


class AttachmentReader:
    """A view of the replica and the kernel. All methods must be called on the replica's thread."""

    def __init__(self, replica: Replica, settings: Settings, kernel: KernelAccess) -> None:
        self._replica = replica
        self._kernel = kernel
        self.runtime = settings.runtime

    @property
    def config(self) -> Config:
        """The configuration, with the current MTU."""
        return self._replica.config

    def attachment(self, attachment: AttachmentId) -> AttachmentRecord | None:
        """Return the record of an attachment; None if there is none."""
        facts = self._replica.facts
        return facts.get(self.config.peer, attachment_key(*attachment), AttachmentRecord)

    def exposed(self) -> tuple[str, ...]:
        """Return the host's exposed addresses that can act as gateways, excluding those that only services use."""
        record = self.attachment(EXPOSED)
        closed = [body.subnet for _, body in self._replica.facts.of(self.config.peer, ClosedRecord)]
        addresses = () if record is None else record.addresses
        return tuple(cidr for cidr in addresses if str(cidr_of(cidr).subnet) not in closed)

    def is_known(self, attachment: AttachmentId) -> bool:
        """Return whether an attachment exists or is still being removed."""
        return self._replica.attachments.is_known(attachment)

    def is_pod(self, container: str) -> bool:
        """Return whether a container was attached as a Kubernetes pod."""
        record = self._replica.facts.get(self.config.peer, workload_key(container), WorkloadRecord)
        return record is not None and record.uid != container

    def interfaces_of(self, container: str) -> tuple[str, ...]:
        """Return the names of a container's interfaces. O(interfaces)."""
        records = self._replica.facts.of(self.config.peer, AttachmentRecord)
        keys = (read_attachment_key(key) for key, _ in records)
        return tuple(ifname for name, ifname in keys if name == container)

    def addresses(self) -> frozenset[str]:
        """Return the addresses of all local containers, without prefix lengths. O(interfaces)."""
        records = self._replica.facts.of(self.config.peer, AttachmentRecord)
        return frozenset(cidr.partition("/")[0] for _, record in records for cidr in record.addresses)

    def routed_by_others(self, attachment: AttachmentId) -> tuple[str, ...]:
        """Return the destinations that a container routes through its other interfaces. O(interfaces)."""
        container, own = attachment
        keys = (interface_key(container, ifname) for ifname in self.interfaces_of(container) if ifname != own)
        records = (self._replica.facts.get(self.config.peer, key, InterfaceRecord) for key in keys)
        return tuple(
            route.partition(" ")[0] for settings in records if settings is not None for route in settings.routes
        )

    def created_in(self, network: str) -> Iterator[AttachmentId]:
        """Yield the attachments that runtimes have created in a CNI network. O(interfaces)."""
        facts, me = self._replica.facts, self.config.peer
        for key, _ in facts.of(me, AttachmentRecord):
            attachment = read_attachment_key(key)
            settings = facts.get(me, interface_key(*attachment), InterfaceRecord)
            if settings is None:
                continue
            # The kernel does not record the network of an adopted pod, so it is taken to be the usual one.
            is_adopted_pod = not settings.network and self.is_pod(attachment[0])
            if network == (USUAL_NETWORK if is_adopted_pod else settings.network):
                yield attachment

    async def lacks(self, attachment: AttachmentId) -> str:
        """Compare an attachment with the kernel's state; return the missing objects, or an empty string."""
        desired = self._replica.desired((attachment,))
        observed = await self._kernel.observe(Part((host_ifname(*attachment),)))
        missing = [item for item in desired if attachment_of(item) == attachment and item not in observed]
        return ", ".join(" ".join((item.key[0], *item.key[3:])) for item in missing)
