"""Formats the packets that network policy has dropped, for `weave policy drops`."""

from core.context import Context
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.policy_objects import CLOSED_SET, NO_SET, DropReason, PolicyDrop
from core.policy.compiler import Tables
from core.policy.explain import title_at
from core.policy.forwarding import GRANT_LABEL, REQUEST_LABEL
from core.policy.guarded_ports import attributed
from core.policy.model import PROTOCOLS
from core.types import PeerName, address_of
from core.wording.lists import abridged

NAMES = {number: name.lower() for name, number in PROTOCOLS.items()} | {1: "icmp", 2: "igmp", 58: "icmpv6"}
POLICIES_SHOWN = 3
REASONS: dict[int, str] = {
    DropReason.FOREIGN_ADDRESS: "sent by {container}, which does not have that source address; a VPN or router needs "
    f"the label {REQUEST_LABEL}=true, and its namespace {GRANT_LABEL}=true",
    DropReason.HOSTS_MAC: "sent by {container} with the MAC address of its host",
    DropReason.NOT_IP: "a policy isolates {container}, and cannot check VLAN-tagged or non-IP frames",
    DropReason.UNREADABLE: "the packet is truncated, or has headers that policies cannot check",
    DropReason.NO_CONNECTION: "a fragment or an ICMP error that belongs to no allowed connection",
    DropReason.OVERLAY_ADDRESS: "it arrived on Docker's bridge with a source address of the overlay",
}


def drops_text(context: Context, tables: Tables, drops: tuple[PolicyDrop, ...]) -> str:
    """Return a line for each sender, receiver and port, the latest first."""
    titles = _Titles(context, tables)
    lines = []
    for drop in sorted(attributed(tables, drops), key=lambda drop: drop.age_ms):
        source, target = titles.of(drop.source, drop.age_ms), titles.of(drop.destination, drop.age_ms)
        if drop.reason:
            container = titles.of(drop.interface, drop.age_ms) if drop.interface else "a removed container"
            why = REASONS.get(drop.reason, "dropped for an unknown reason").format(container=container)
            what = "Ethernet" if drop.reason == DropReason.NOT_IP else f"{source} to {target}"
        else:
            protocol, why = NAMES.get(drop.protocol, f"protocol {drop.protocol}"), _dropped_by(tables, drop)
            what = f"{source} to {target} " + (f"on {drop.port}/{protocol}" if drop.port else f"over {protocol}")
        lines.append(f"{drop.age_ms // 1000} s ago: {what}, {drop.packets} packet{'s' * (drop.packets != 1)}: {why}\n")
    return "".join(lines)


class _Titles:
    """Names the container that had an address at the time of a drop. Addresses are reused, so it may be gone."""

    def __init__(self, context: Context, tables: Tables) -> None:
        self._context = context
        self._tables = tables
        self._attached_ms: dict[str, dict[str, int]] = {}
        """For each host, when the interfaces of each of its containers last changed."""

    def of(self, address: str, age_ms: int) -> str:
        """Return the name of the address's holder; the address if it has none, or one that is younger than the drop."""
        holder = self._tables.holder(address_of(address))
        if holder is None:
            return address
        peer, container = holder
        if peer not in self._attached_ms:
            records = sorted(self._context.facts.of(PeerName(peer), AttachmentRecord), key=lambda item: item[1].at_ms)
            self._attached_ms[peer] = {read_attachment_key(key)[0]: record.at_ms for key, record in records}
        since_ms = self._attached_ms[peer].get(container)
        if since_ms is None or since_ms > self._context.at.wall_ms - age_ms:
            return address
        return title_at(self._context, self._tables, address)


def _dropped_by(tables: Tables, drop: PolicyDrop) -> str:
    if drop.set_id == NO_SET and not drop.is_into:
        return "forwarded out of the overlay by a container that has an egress policy"
    if drop.set_id == CLOSED_SET:
        return "denied until Docker has described the container"
    known = tables.sets.get(drop.set_id)
    if known is None:
        return "denied by a policy that has since changed"
    titles = [policy.title for policy in known.policies]
    direction = "ingress" if drop.is_into else "egress"
    return f"{direction} not allowed by {abridged(titles, POLICIES_SHOWN)}"
