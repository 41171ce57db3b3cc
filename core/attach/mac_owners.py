"""Tracks which host or container owns each MAC address, so that the datapath can drop spoofed frames.

A host owns the MAC address that serves as its peer name (its ID on the network). A container owns the MAC address that
it was attached with.

The datapath drops a container's frame if the source address belongs to another owner (`ReservedMacs`). Source addresses
without an owner are allowed, so bridges, virtual machines and keepalived work inside containers. If two containers are
attached with the same MAC address, both keep the address, and an alarm names the two containers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from core.component import Component
from core.context import Context
from core.facts.keys import attachment_key, peer_key, read_attachment_key
from core.facts.types import AttachmentRecord, PeerRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.kernel.anti_spoofing import ReservedMacs
from core.kernel.plan import EXPOSED, MAC_SHARD, AttachmentId
from core.ordered_set import OrderedSet
from core.policy.workloads import workload_of
from core.types import PeerName

MAC = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}")
SHOWN_MAX = 5
"""The maximum number of conflicts that raise an alarm, and of owners listed in each."""
Owner = tuple[PeerName, str]
"""Peer and key of the fact."""


class MacOwners(Component):
    """The MAC addresses of all hosts and containers, updated incrementally."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed_keys = context.facts.watch_keys((AttachmentRecord, PeerRecord))
        self._mac_of: dict[Owner, str] = {}
        self._groups: dict[str, list[str]] = {}
        """The addresses grouped by last octet, with one entry per owner."""
        self._objects: dict[str, ReservedMacs] = {}

    def facts_changed(self) -> None:
        """Process changed attachments and peers, and trigger reconciliation."""
        touched: OrderedSet[str] = OrderedSet()
        for owner in ((peer, key) for peer, keys in self._changed_keys.items() for key in keys):
            before, now = self._mac_of.get(owner, ""), self._read(*owner)
            if before and before != now:
                del self._mac_of[owner]
                self._groups[before[-2:]].remove(before)
                touched.add(before[-2:])
            if now and before != now:
                self._mac_of[owner] = now
                self._groups.setdefault(now[-2:], []).append(now)
                touched.add(now[-2:])
        self._changed_keys.clear()
        for octet in touched:
            self._objects[octet] = ReservedMacs(octet, tuple(sorted(dict.fromkeys(self._groups[octet]))))
        if touched and self._context.config.guards_macs:
            self._context.kernel.dirty(*((MAC_SHARD, octet) for octet in touched))

    def desired(self, owners: Iterable[AttachmentId] | None = None) -> Iterator[ReservedMacs]:
        """Yield the reserved addresses of the shards among `owners`, or of all shards for None."""
        if not self._context.config.guards_macs:
            return
        octets = self._objects if owners is None else [octet for kind, octet in owners if kind == MAC_SHARD]
        for octet in octets:
            if self._groups.get(octet):
                yield self._objects[octet]

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm for each MAC address with several owners on reachable hosts. O(addresses)."""
        owners: dict[str, list[Owner]] = {}
        shared = {octet: None for octet, macs in self._groups.items() if len(macs) > len(self._objects[octet].macs)}
        for owner, mac in self._mac_of.items() if shared else ():
            if mac[-2:] in shared and self._context.network.reachable(owner[0]):
                owners.setdefault(mac, []).append(owner)
        for mac in sorted(mac for mac, holders in owners.items() if len(holders) > 1)[:SHOWN_MAX]:
            claimants = " and ".join(self._describe(*owner) for owner in sorted(owners[mac])[:SHOWN_MAX])
            message = f"{claimants} have the same MAC address {mac}, so each loses packets:"
            yield alarm(
                Problem.MAC_CONFLICT,
                message,
                "recreate one of them without a fixed MAC address, or give each container its own",
                subject=mac,
            )

    def _read(self, peer: PeerName, key: str) -> str:
        """Return the MAC address that a fact assigns, or an empty string."""
        facts = self._context.facts
        if facts.get(peer, key, PeerRecord) is not None:
            return peer if MAC.fullmatch(peer) else ""
        record = None if key == attachment_key(*EXPOSED) else facts.get(peer, key, AttachmentRecord)
        return record.mac if record is not None and MAC.fullmatch(record.mac) else ""

    def _describe(self, peer: PeerName, key: str) -> str:
        record = self._context.facts.get(peer, peer_key(), PeerRecord)
        host = peer if record is None else record.nickname
        if key == peer_key():
            return f"host {host}"
        holder = read_attachment_key(key)[0]
        workload = workload_of(self._context.facts, peer, holder)
        return f"container {holder[:24] if workload is None else workload.name} on {host}"
