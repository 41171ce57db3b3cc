"""Collects the subnets that containers use on all hosts, so that the datapath can block traffic between subnets.

All containers share one virtual Ethernet switch, so nothing else separates them. The datapath drops traffic between a
container and any of these subnets that the container is not in. An address outside all of them counts as external, and
containers can still reach it.

Source: Weave Net also isolates applications by subnet, but relies on missing routes to do so.
"""

from collections.abc import Iterable, Iterator

from core.component import Component
from core.context import Context
from core.facts.derived import Index, Memo
from core.facts.types import AttachmentRecord
from core.kernel.objects import KernelObject
from core.kernel.subnets import IsolatedSubnet
from core.types import Cidr, PeerName, cidr_of


def cidrs_of(record: AttachmentRecord | None) -> Iterator[Cidr]:
    """Yield an attachment's addresses, skipping any invalid ones that a peer has published."""
    for text in () if record is None else record.addresses:
        try:
            yield cidr_of(text)
        except ValueError:
            continue


class SubnetIsolation(Component):
    """The subnets of all containers on all hosts.

    The datapath also needs the subnets of each local container (`core.kernel.subnets.Membership`). Packets with no
    address in any subnet, such as link-local ones, pass only in the default subnet. An interface without an address is
    not isolated.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        in_use = Index(context.facts, (AttachmentRecord,), _subnets_of)
        self._subnets = Memo(context.facts, lambda: sorted(in_use))
        self._applied: list[str] = []

    def facts_changed(self) -> None:
        """Trigger reconciliation if the set of subnets has changed."""
        before, self._applied = self._applied, self._subnets()
        if before != self._applied:
            self._context.kernel.dirty()

    def desired_objects(self) -> Iterable[KernelObject]:
        """Return all subnets, sorted."""
        return map(IsolatedSubnet, self._applied)


def _subnets_of(_peer: PeerName, _key: str, record: AttachmentRecord) -> Iterator[str]:
    # 0.0.0.0/0 would include all external addresses and make them unreachable.
    return (str(cidr.subnet) for cidr in cidrs_of(record) if cidr.prefix)
