"""Computes the operations that turn the observed kernel state into the desired state, in an order that fails closed.

Invariant: no prefix of a plan lets unprotected traffic through. The VXLAN device is created after the firewall rules
that protect it. A container's interface is up only while it has its veth pair and an address: it comes up after all its
addresses are added, and goes down before they are removed. The agent may therefore crash between any two operations.
Source: Calico's Felix ("think about what happens if Felix crashes or stops at this exact point").

Only observed objects are removed, and the kernel driver (`datapath/`) observes only objects that weavenet owns, so
third-party objects are never touched. The functions are pure; the reconciler calls them.
"""

from collections.abc import Iterable
from dataclasses import replace

from core.defaults import EXPOSED_HOLDER
from core.kernel.anti_spoofing import AgentPortFirewall, ReservedMacs
from core.kernel.nat_objects import BridgeAddress, NatRules, Services
from core.kernel.objects import (
    Bridge,
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    EspAssociation,
    EspPolicy,
    Identity,
    KernelObject,
    LibnetworkVeth,
    NextHop,
    Op,
    OpResult,
    OverlayFirewall,
    Refused,
    RetryLater,
    Tap,
    Tunnel,
    Verb,
    VxlanPort,
)
from core.kernel.policy_objects import EgressFirewall, PolicyPort
from core.types import cidr_of

Key = tuple[str, ...]
Objects = dict[Key, KernelObject]
BLOCKED_RETRY_MS = 100
AttachmentId = tuple[str, str]
"""The container ID and the interface name inside the container."""
EXPOSED: AttachmentId = (EXPOSED_HOLDER, "weave")
"""The attachment of the host itself (`weave expose`). Its interface is the bridge, whatever the bridge's name."""
MAC_SHARD = "weave/macs"
"""`(MAC_SHARD, last octet)` owns one `ReservedMacs` object. These change with every container in the network, so they
are reconciled separately from the host's routes. No container ID contains a slash."""
ContainerObject = ContainerVeth | LibnetworkVeth | ContainerAddress | PolicyPort | ContainerRoute | ContainerLinkUp


def plan(desired: Iterable[KernelObject], observed: Iterable[KernelObject], *, may_remove: bool) -> tuple[Op, ...]:
    """Return the operations that turn `observed` into `desired`: removals in descending order, then the rest ascending.

    Without `may_remove` (the host is not in sync yet), objects that are not desired are kept. An object whose key is
    desired with other fields is still replaced, because its desired state is known. So is an IPsec key that has a
    successor, or a host that stays in that state would gain one with each rekey.
    """
    want: Objects = {item.key: item for item in desired}
    have: Objects = {item.key: item for item in observed}
    to_remove = _removals(want, have, may_remove)
    removals = sorted(to_remove.values(), key=creation_order, reverse=True)
    ops = [Op(Verb.REMOVE, item) for item in removals]
    kept = {key: item for key, item in have.items() if key not in to_remove}
    missing = (item for key, item in want.items() if kept.get(key) != item or _may_be_lost(item, want, kept))
    for item in sorted(missing, key=lambda item: (not _precedes_repair(item, kept), creation_order(item))):
        ops.append(Op(Verb.CHANGE if item.key in kept else Verb.CREATE, item))
    if any(isinstance(item, BridgeAddress) and _is_guarded(item, have) for item in removals):
        # Without the address, a port that still forwards to its subnet would send connections along another route.
        ops.sort(key=lambda op: not isinstance(op.object, Services))
    return tuple(ops)


def creation_order(item: KernelObject) -> tuple[int, bool, Key]:
    """Return the sort key for creation. Removal uses the reverse order."""
    # The kernel accepts a link route only on an interface that is up.
    return (item.stage, isinstance(item, ContainerRoute), item.key)


def blocked_by_failure(op: Op, results: Iterable[tuple[Op, OpResult]]) -> RetryLater | None:
    """Return a retry result if an earlier operation that this one depends on has failed; otherwise None.

    The executor of a plan calls this before each operation, so that a plan that fails halfway still fails closed.
    """
    attachment = attachment_of(op.object)
    if changes_policy(op) or (attachment is None and not needs_overlay_firewall(op)):
        return None
    for earlier, result in results:
        is_it = (
            isinstance(earlier.object, OverlayFirewall)
            if attachment is None
            else attachment_of(earlier.object) == attachment
        )
        if isinstance(result, RetryLater | Refused) and is_it:
            name = " ".join(earlier.object.key)
            return RetryLater(BLOCKED_RETRY_MS, f"waits for {earlier.verb.value} {name}, which failed: {result.why}")
    return None


def changes_policy(op: Op) -> bool:
    """Return whether an operation replaces an interface's policies.

    It never waits for other operations on that interface, because the old policies would apply in the meantime.
    """
    return isinstance(op.object, PolicyPort) and op.verb is Verb.CHANGE


def needs_overlay_firewall(op: Op) -> bool:
    """Return whether an operation must wait for the overlay firewall, if one is desired."""
    return isinstance(op.object, VxlanPort) and op.verb is not Verb.REMOVE


def attachment_of(item: KernelObject) -> AttachmentId | None:
    """Return the attachment that an object belongs to; None for the host's own objects."""
    if isinstance(item, ContainerObject):
        return (item.container, item.ifname)
    if isinstance(item, NatRules | BridgeAddress):
        return EXPOSED
    return None


def removed_together_with(item: KernelObject, objects: Iterable[KernelObject]) -> tuple[KernelObject, ...]:
    """Return those of `objects` that the kernel deletes implicitly when `item` is removed."""
    if isinstance(item, ContainerVeth):
        return tuple(other for other in objects if attachment_of(other) == attachment_of(item) and other != item)
    if isinstance(item, Bridge):
        return tuple(other for other in objects if isinstance(other, BridgeAddress) and other.bridge == item.name)
    if isinstance(item, ContainerLinkUp):
        return tuple(
            other
            for other in objects
            if isinstance(other, ContainerRoute) and attachment_of(other) == attachment_of(item)
        )
    return ()


def _is_rekeyed(item: KernelObject, want: Objects) -> bool:
    return isinstance(item, EspAssociation) and any(
        (other.session, other.is_inbound) == (item.session, item.is_inbound) and other.epoch > item.epoch
        for other in want.values()
        if isinstance(other, EspAssociation)
    )


def _removals(want: Objects, have: Objects, may_remove: bool) -> Objects:
    to_remove: Objects = {}
    parts: dict[AttachmentId, list[KernelObject]] = {}
    for key, item in have.items():
        wanted = want.get(key)
        if (may_remove or _is_rekeyed(item, want)) if wanted is None else not _fits_in_place(item, wanted):
            to_remove[key] = item
        attachment = attachment_of(item)
        if attachment is not None:
            parts.setdefault(attachment, []).append(item)
    wanted_addresses = {attachment_of(item): True for item in want.values() if isinstance(item, ContainerAddress)}
    for attachment, members in parts.items():
        for item in members:
            if isinstance(item, ContainerVeth) and item.key in to_remove:
                to_remove.update((other.key, other) for other in removed_together_with(item, members))
        guarded = any(isinstance(item, ContainerAddress) and item.key not in to_remove for item in members)
        ipv4 = [item.key in to_remove for item in members if isinstance(item, ContainerAddress) and item.is_ipv4]
        if ipv4 and all(ipv4):
            # The kernel deletes these routes with the last IPv4 address, even if IPv6 addresses remain.
            to_remove.update((item.key, item) for item in members if isinstance(item, ContainerRoute))
        for item in members:
            if not isinstance(item, ContainerLinkUp):
                continue
            if not guarded and attachment in wanted_addresses:
                # Between its last old address and its first new one, an interface must be down.
                to_remove[item.key] = item
            if item.key in to_remove:
                to_remove.update((other.key, other) for other in removed_together_with(item, members))
    return to_remove


def _is_guarded(address: BridgeAddress, have: Objects) -> bool:
    """Return whether an address of the host is in a named network that it has joined."""
    subnet = str(cidr_of(address.cidr).subnet)
    return any(isinstance(item, NatRules) and subnet in item.guarded for item in have.values())


def _may_be_lost(item: KernelObject, want: Objects, kept: Objects) -> bool:
    """Return whether an object is the policy of an interface that is about to be changed and brought up.

    If the veth pair was deleted unnoticed, the change recreates it without its policy, so that is written again.
    """
    if not isinstance(item, PolicyPort):
        return False
    veth, up = ((kind, item.container, item.ifname) for kind in ("endpoint", "up"))
    return veth in kept and kept[veth] != want.get(veth) and up in want and up not in kept


def _precedes_repair(item: KernelObject, kept: Objects) -> bool:
    """Return whether an object is the missing policy of an interface whose eBPF programs are about to be replaced.

    It is written first, so the new programs enforce it from their first packet and the interface can stay up.
    """
    if not isinstance(item, PolicyPort) or item.key in kept:
        return False
    pairs = (kept.get((kind, item.container, item.ifname)) for kind in ("endpoint", "pair"))
    return any(isinstance(pair, ContainerVeth | LibnetworkVeth) and not pair.is_intact for pair in pairs)


def _fits_in_place(before: KernelObject, after: KernelObject) -> bool:
    """Return whether an object can be changed without being removed."""
    if before == after:
        return True
    if isinstance(before, VxlanPort) and isinstance(after, VxlanPort):
        return before.port == after.port
    if isinstance(before, ContainerVeth) and isinstance(after, ContainerVeth):
        # It is repaired in place, so the container keeps its interface and its open connections.
        return replace(before, is_intact=True, mtu=after.mtu, membership=after.membership, limits=after.limits) == after
    if isinstance(before, LibnetworkVeth) and isinstance(after, LibnetworkVeth):
        # Libnetwork would not move a new pair into the running container.
        return (before.host_ifname, before.mac) == (after.host_ifname, after.mac)
    if isinstance(before, Tap) and isinstance(after, Tap):
        return before.port == after.port
    if isinstance(before, PolicyPort | EgressFirewall | AgentPortFirewall | ReservedMacs):
        return True
    return isinstance(
        before, Bridge | Identity | OverlayFirewall | Tunnel | EspPolicy | NextHop | BroadcastTree | NatRules | Services
    )
