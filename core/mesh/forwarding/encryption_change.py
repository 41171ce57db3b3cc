"""Switches VXLAN between plaintext and IPsec without packet loss when the network's password is added or removed.

A kernel accepts VXLAN from a neighbour either encrypted or in plaintext, and two kernels cannot switch at the same
instant. Traffic therefore takes a detour over the sleeve, the userspace UDP transport, which can keep its old and new
tunnels open together:
1. Traffic stays on VXLAN until the sleeve has been up for `STEADY_MS`.
2. Traffic moves to the sleeve, until both hosts have used it for `STEADY_MS`.
3. The kernel gets the new IPsec policy. Traffic returns to VXLAN when probes over VXLAN succeed.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from core.component import Component
from core.context import Context
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.kernel.objects import FASTDP, EspPolicy, KernelObject, NextHop, OverlayFirewall, PlaintextPeer
from core.kernel.plan import EXPOSED
from core.kernel.reconciler import Reconciler
from core.mesh.forwarding.forwarding_state import Overlay
from core.mesh.mesh import Mesh
from core.mesh.transports.allowed_transports import LinkPolicy
from core.ordered_set import OrderedSet
from core.types import PeerName

TIMER = "mesh/encryption-change"
LOOK_MS = 500
STEADY_MS = 3_000
"""Long enough for a new tunnel to replace one whose far end has gone, and for a busy kernel to follow its agent."""
DETOUR_MAX_MS = 30_000
"""After this time the protection changes even if the sleeve does not get through."""


@dataclass(slots=True)
class _Detour:
    """Times on the monotonic clock."""

    begun_ms: int
    ready_ms: int
    """Since when the condition for the next step has held."""


class EncryptionChange(Component):
    """The detours of all neighbours, and the exceptions from the overlay firewall that a change needs.

    `LinkPolicy.is_changing` marks a session that needs a detour. A host that requires a password takes no detour: it
    drops frames rather than send them in plaintext.
    """

    timers = (TIMER,)

    def __init__(self, context: Context, mesh: Mesh, overlay: Overlay, reconciler: Reconciler) -> None:
        self._context = context
        self._transports = mesh.transport_selection
        self._overlay = overlay
        self._reconciler = reconciler
        self._detours: dict[str, _Detour] = {}
        """By session."""

    def facts_changed(self) -> None:
        """Advance the detours. This also runs after each timer."""
        if not self._context.config.changes_encryption:
            return
        changing = {peer: policy for peer, policy in self._transports.link_policies.items() if policy.is_changing}
        if not changing or self._reconciler.observed is None:
            return
        now_ms, held = self._context.at.mono_ms, self._protection()
        sessions = (policy.session for policy in changing.values())
        self._detours = {session: self._detours.get(session, _Detour(now_ms, now_ms)) for session in sessions}
        for peer, policy in changing.items():
            self._advance(peer, policy, held.get(policy.remote.host))
        self._context.timer(TIMER, LOOK_MS)

    def desired_objects(self) -> Iterator[KernelObject]:
        """Yield the objects that keep plaintext VXLAN flowing while the overlay firewall is added or removed."""
        config = self._context.config
        if not config.has_password:
            observed = self._reconciler.observed_of(EXPOSED)
            if any(isinstance(item, OverlayFirewall) for item in observed):
                # A plan would remove the exceptions first. They vanish with the firewall.
                yield from (item for item in observed if isinstance(item, PlaintextPeer))
        elif config.changes_encryption:
            held, policies = self._protection(), self._transports.link_policies
            trusted = tuple(
                underlay.host
                for peer, underlay in self._overlay.neighbour_addresses().items()
                if self._uses_vxlan(self._context.me, peer)
                and not isinstance(held.get(underlay.host), EspPolicy)
                and (peer not in policies or policies[peer].is_changing or not policies[peer].is_encrypted)
            )
            trusted += tuple(host for host in self._former_paths() if not isinstance(held.get(host), EspPolicy))
            # This object takes precedence over the one that `Overlay` yields later.
            yield OverlayFirewall(config.vxlan_port, first_trusted=trusted)
            yield from map(PlaintextPeer, trusted)

    def _advance(self, peer: PeerName, policy: LinkPolicy, held: EspPolicy | PlaintextPeer | None) -> None:
        me, now_ms, detour = self._context.me, self._context.at.mono_ms, self._detours[policy.session]
        uses_vxlan = self._uses_vxlan(me, peer)
        differs = policy.is_encrypted != isinstance(held, EspPolicy) and (uses_vxlan or held is not None)
        is_ready = self._transports.has_sleeve(peer) if uses_vxlan else not self._uses_vxlan(peer, me)
        if not differs or now_ms - detour.begun_ms >= DETOUR_MAX_MS:
            self._transports.end_change(peer)
        elif not is_ready:
            detour.ready_ms = now_ms
        elif now_ms - detour.ready_ms >= STEADY_MS:
            detour.ready_ms = now_ms
            if uses_vxlan:
                self._transports.leave_fastdp(peer)
            else:
                self._transports.end_change(peer)

    def _former_paths(self) -> OrderedSet[str]:
        """Return the addresses to which the kernel still sends VXLAN over the previous agent's direct paths."""
        known = {underlay.host: None for underlay in self._overlay.neighbour_addresses().values()}
        observed = self._reconciler.observed_of(EXPOSED) if self._transports.own_links.is_sparse else ()
        hops = (item for item in observed if isinstance(item, NextHop) and item.by == FASTDP)
        return OrderedSet(hop.address for hop in hops if hop.address not in known)

    def _protection(self) -> dict[str, EspPolicy | PlaintextPeer]:
        """Return the object that governs VXLAN for each address. An IPsec policy overrides a plaintext exception."""
        observed = self._reconciler.observed_of(EXPOSED)
        trusts = {item.address: item for item in observed if isinstance(item, PlaintextPeer)}
        return {**trusts, **{item.address: item for item in observed if isinstance(item, EspPolicy)}}

    def _uses_vxlan(self, sender: PeerName, receiver: PeerName) -> bool:
        link = self._context.facts.get(sender, link_key(receiver), LinkRecord)
        return link is not None and link.transport == FASTDP
