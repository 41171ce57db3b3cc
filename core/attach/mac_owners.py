"""Tracks which host or container owns each MAC address, so that the datapath can drop spoofed frames.

A host owns the MAC address that serves as its peer name (its ID on the network). A container owns the MAC address that
it was attached with.

The datapath drops a container's frame if the source address belongs to another owner (`ReservedMacs`). Source addresses
without an owner are allowed, so bridges, virtual machines and keepalived work inside containers. If two containers are
attached with the same MAC address, both keep the address, and an alarm names the two containers.

Non-IP and VLAN-tagged frames belong to the subnets of the container that owns their source address.
"""

import re
from collections.abc import Iterable, Iterator

from core.attach.subnet_isolation import cidrs_of
from core.component import Component
from core.context import Context
from core.facts.derived import Index
from core.facts.index import FactId
from core.facts.keys import attachment_key, peer_key, read_attachment_key
from core.facts.types import AttachmentRecord, PeerRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.anti_spoofing import ReservedMacs
from core.kernel.plan import EXPOSED, MAC_SHARD, AttachmentId
from core.policy.workloads import workload_of
from core.types import PeerName

MAC = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}")
SHOWN_MAX = 5
"""The maximum number of conflicts that raise an alarm, and of owners listed in each."""
Owner = AttachmentRecord | PeerRecord


class MacOwners(Component):
    """The MAC addresses of all hosts and containers, in shards by their last octet."""

    def __init__(self, context: Context) -> None:
        self._context = context
        kinds = (AttachmentRecord, PeerRecord) if context.config.datapath else ()
        self._shards: Index[str, Owner] = Index(context.facts, kinds, _octet_of, keeps_changes=True)
        self._objects: dict[str, ReservedMacs] = {}

    def facts_changed(self) -> None:
        """Trigger reconciliation of the shards whose addresses have changed."""
        for octet in self._shards.take_changes():
            before, self._objects[octet] = self._objects.get(octet), self._reserved(octet)
            if before != self._objects[octet] and self._context.config.guards_macs:
                self._context.kernel.dirty((MAC_SHARD, octet))

    def desired(self, owners: Iterable[AttachmentId] | None = None) -> Iterator[ReservedMacs]:
        """Yield the reserved addresses of the shards among `owners`, or of all shards for None."""
        if not self._context.config.guards_macs:
            return
        octets = self._objects if owners is None else [octet for kind, octet in owners if kind == MAC_SHARD]
        for octet in octets:
            if octet in self._objects and self._objects[octet].macs:
                yield self._objects[octet]

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm for each MAC address with several owners on reachable hosts. O(shards with a conflict)."""
        owners: dict[str, list[FactId]] = {}
        shared = [octet for octet, reserved in self._objects.items() if len(self._shards[octet]) > len(reserved.macs)]
        for (peer, key), record in (item for octet in shared for item in self._shards[octet].items()):
            if self._context.network.reachable(peer):
                owners.setdefault(_mac_of(peer, record), []).append((peer, key))
        for mac in sorted(mac for mac, holders in owners.items() if len(holders) > 1)[:SHOWN_MAX]:
            claimants = " and ".join(self._describe(*owner) for owner in sorted(owners[mac])[:SHOWN_MAX])
            message = f"{claimants} have the same MAC address {mac}, so each loses packets:"
            yield alarm(
                Problem.MAC_CONFLICT,
                message,
                "recreate one of them without a fixed MAC address, or give each container its own",
                subject=mac,
            )

    def _reserved(self, octet: str) -> ReservedMacs:
        owners = [(_mac_of(peer, record), record) for (peer, _), record in self._shards[octet].items()]
        subnets = [
            (mac, cidr.subnet) for mac, it in owners if isinstance(it, AttachmentRecord) for cidr in cidrs_of(it)
        ]
        # The default subnet needs no entries, and in a large cluster it has all containers.
        listed = {mac for mac, subnet in subnets if subnet not in self._context.config.subnets}
        pairs = {(mac, str(subnet)) for mac, subnet in subnets if mac in listed}
        return ReservedMacs(octet, tuple(sorted({mac for mac, _ in owners})), tuple(sorted(pairs)))

    def _describe(self, peer: PeerName, key: str) -> str:
        record = self._context.facts.get(peer, peer_key(), PeerRecord)
        host = peer if record is None else record.nickname
        if key == peer_key():
            return f"host {host}"
        holder = read_attachment_key(key)[0]
        workload = workload_of(self._context.facts, peer, holder)
        return f"container {holder[:24] if workload is None else workload.name} on {host}"


def _mac_of(peer: PeerName, record: Owner) -> str:
    return peer if isinstance(record, PeerRecord) else record.mac


def _octet_of(peer: PeerName, key: str, record: Owner) -> tuple[str, ...]:
    """Return the last octet of the MAC address that a fact assigns, if any."""
    mac = _mac_of(peer, record)
    return (mac[-2:],) if MAC.fullmatch(mac) and key != attachment_key(*EXPOSED) else ()
