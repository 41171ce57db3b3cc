"""Collects the subnets that containers use on all hosts, so that the datapath can block traffic between subnets.

All containers share one virtual Ethernet switch, so nothing else separates them. The datapath drops traffic between a
container and any of these subnets that the container is not in. An address outside all of them counts as external, and
containers can still reach it.

Source: Weave Net also isolates applications by subnet, but relies on missing routes to do so.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from core.component import Component
from core.context import Context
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
    """The subnets of all containers on all hosts, updated incrementally.

    The datapath also needs the subnets of each local container (`core.kernel.subnets.Membership`). Packets with no
    address in any subnet, such as link-local ones, pass only in the default subnet. An interface without an address is
    not isolated.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_keys = context.facts.watch_keys((AttachmentRecord,))
        self._subnets_of: dict[tuple[PeerName, str], tuple[str, ...]] = {}
        self._use_counts: dict[str, int] = {}

    def facts_changed(self) -> None:
        """Process changed attachments, and trigger reconciliation if the set of subnets has changed."""
        if not self._changed_keys:
            return
        before = tuple(self._use_counts)
        for peer, keys in self._changed_keys.items():
            for key in keys:
                record = self._context.facts.get(peer, key, AttachmentRecord)
                # 0.0.0.0/0 would include all external addresses and make them unreachable.
                subnets = dict.fromkeys(str(cidr.subnet) for cidr in cidrs_of(record) if cidr.prefix)
                self._record((peer, key), tuple(subnets))
        self._changed_keys.clear()
        if tuple(self._use_counts) != before:
            self._context.kernel.dirty()

    def desired_objects(self) -> Iterable[KernelObject]:
        """Return all subnets, sorted."""
        return map(IsolatedSubnet, sorted(self._use_counts))

    def _record(self, peer_and_key: tuple[PeerName, str], subnets: tuple[str, ...]) -> None:
        for subnet in subnets:
            self._use_counts[subnet] = self._use_counts.get(subnet, 0) + 1
        for subnet in self._subnets_of.pop(peer_and_key, ()):
            self._use_counts[subnet] -= 1
            if not self._use_counts[subnet]:
                del self._use_counts[subnet]
        if subnets:
            self._subnets_of[peer_and_key] = subnets
