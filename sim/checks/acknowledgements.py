"""Checks the simulator's invariant I44: a command that is acknowledged has taken effect on its host.

Another command may undo it before the response is sent, so the effect must only have been there at some moment in
between. I6, I26, I29 and I38 check the commands for DNS names, networks, policies, services and labels.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from core import events
from core.effects import Answer, Ok
from core.facts.keys import access_key, home_key, host_key_key, invitation_key, retired_key, takeover_key
from core.facts.types import AccessRecord, HomeRecord, HostKeyRecord, InvitationRecord, RetiredRecord, TakeoverRecord
from core.ipam.address_range import subnets_of
from core.kernel.objects import ContainerAddress, ContainerVeth
from core.kernel.plan import EXPOSED
from core.membership.lock.saved_state import CANCELLED, REVOKED
from core.replica import Replica
from core.types import PeerName, RequestId, cidr_of
from sim import actions
from sim.expected.state import Pending, Violation
from sim.simulation import Simulation
from sim.world.host import Host

SERVICE_STEPS = (actions.Export, actions.BindService, actions.ServeOnNetwork, actions.SetNetworkExposure)
"""After these, a hidden host may keep an address for its services."""
ALLOCATING = ("take", "attach", "expose")
"""The kinds of request whose response has an address."""


@dataclass(frozen=True, slots=True)
class _Subject:
    """A running host, and one of its pending requests."""

    simulation: Simulation
    host: Host
    replica: Replica
    pending: Pending


class AcknowledgementChecks:
    """Waits for the effect of each command."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._awaited: dict[int, dict[RequestId, object]] = {host.index: {} for host in simulation.world.hosts}
        """By host and request, the commands that have had no effect yet."""

    def applied(self, host: Host, event: events.Event) -> None:
        """Record a command, and the effects that have appeared."""
        awaited = self._awaited[host.index]
        if isinstance(event, events.Started):
            awaited.clear()
        elif isinstance(event, events.CommandReceived) and type(event.command) in HAS_TAKEN_EFFECT:
            awaited[event.request] = event.command
        elif isinstance(event, events.AttachRequested | events.DetachRequested):
            awaited[event.request] = event
        for request in [request for request in awaited if self._is_over(host, request)]:
            del awaited[request]

    def answered(self, host: Host, answer: Answer) -> None:
        """Check a response. Raises: Violation."""
        command = self._awaited[host.index].pop(answer.request, None)
        pending = self._simulation.expected.pending[host.index].get(answer.request)
        if pending is None or not isinstance(answer.reply, Ok):
            return
        if pending.kind in ALLOCATING and not answer.reply.text:
            raise Violation(f"I44: {host.name} acknowledged {pending.kind} {pending.user} without an address")
        if pending.kind in ("take", "attach") and pending.subnet and not _is_in(answer.reply.text, pending.subnet):
            raise Violation(f"I44: {host.name} allocated {answer.reply.text} for a request in {pending.subnet}")
        if command is not None:
            raise Violation(f"I44: {host.name} acknowledged {command}, which has had no effect")

    def _is_over(self, host: Host, request: RequestId) -> bool:
        pending = self._simulation.expected.pending[host.index].get(request)
        if pending is None or not isinstance(host.replica, Replica):
            return True
        command = self._awaited[host.index][request]
        return HAS_TAKEN_EFFECT[type(command)](_Subject(self._simulation, host, host.replica, pending), command)


def _is_in(cidrs: str, subnets: str) -> bool:
    """Return whether each address of a response has one of the requested subnets, also as its prefix."""
    return all(cidr_of(text).subnet in subnets_of(subnets) for text in cidrs.split())


def _is_attached(subject: _Subject, event: events.AttachRequested) -> bool:
    """I8 checks the addresses that were allocated. Another program may delete or replace a device unnoticed."""
    replaced = [item.container for item in subject.host.kernel.foreign if isinstance(item, ContainerVeth)]
    is_moved = subject.pending.kind == "move-in" and not (subject.host.damage or event.container in replaced)
    return not is_moved or all(cidr in _cidrs_of(subject.host, event.container) for cidr in event.addresses)


def _is_detached(subject: _Subject, event: events.DetachRequested) -> bool:
    """The addresses leave the kernel, and the interface with the last of them, unless one is moving to it."""
    is_host = event.container == EXPOSED[0]
    if is_host and any(kind in SERVICE_STEPS for kind, _ in subject.simulation.applied_us):
        return True
    cidrs = (
        [item.cidr for item in subject.host.kernel.exposed()] if is_host else _cidrs_of(subject.host, event.container)
    )
    if any(cidr in event.addresses or cidr.partition("/")[0] in subject.pending.removes for cidr in cidrs):
        return False
    interfaces = (item.container for item in subject.host.kernel.observe() if isinstance(item, ContainerVeth))
    return bool(cidrs or subject.simulation.moving) or event.container not in interfaces


def _is_released(subject: _Subject, command: events.Free) -> bool:
    """An address stays with an interface that Docker has not deleted yet (I24 checks that it goes in the end)."""
    return not subject.replica.allocator.held(command.ident) or bool(
        subject.simulation.plugin_containers.get(subject.host.index)
    )


def _has_targets(subject: _Subject, command: events.Connect) -> bool:
    targets = subject.replica.mesh.dialler.named()
    are_others_gone = (
        not command.replace or subject.host.config.is_node or all(item in command.peers for item in targets)
    )
    return are_others_gone and all(peer in targets for peer in command.peers)


def _lacks_targets(subject: _Subject, command: events.Forget) -> bool:
    """A Kubernetes node keeps dialling the nodes that the API server lists."""
    return subject.host.config.is_node or not any(
        peer in subject.replica.mesh.dialler.named() for peer in command.peers
    )


def _has_left(subject: _Subject, _command: events.Leave) -> bool:
    """A host without a ring has nothing to hand over."""
    is_member = subject.replica.facts.get(subject.host.config.peer, home_key(), HomeRecord) is not None
    return not is_member or subject.replica.allocator.ring is None


def _has_removed(subject: _Subject, command: events.RemovePeers) -> bool:
    """A removal may continue in the background, and a peer without addresses needs none."""
    ring = subject.replica.allocator.ring
    if ring is None or subject.replica.facts.get(subject.host.config.peer, takeover_key(), TakeoverRecord) is not None:
        return True
    removed = [key for _, key, _ in subject.replica.facts.all(RetiredRecord)]
    by_nickname = {host.name: host.config.peer for host in subject.simulation.world.hosts if host.is_powered_off}
    peers = (by_nickname.get(name, PeerName(name)) for name in command.peers)
    return all(retired_key(peer) in removed or not ring.view().runs_of(peer) for peer in peers)


def _is_locked(subject: _Subject, _command: object, *, expected: bool) -> bool:
    return subject.replica.admission.access_list().is_locked == expected


def _is_revoked(subject: _Subject, command: events.RevokeHost) -> bool:
    record = subject.replica.facts.get(PeerName(command.host), host_key_key(), HostKeyRecord)
    return record is None or _has_entry(subject, access_key(REVOKED, record.key))


def _is_issued(subject: _Subject, command: events.CreateInvitation) -> bool:
    return subject.replica.facts.get(subject.host.config.peer, invitation_key(command.id), InvitationRecord) is not None


def _is_cancelled(subject: _Subject, command: events.CancelInvitation) -> bool:
    is_listed = any(key == invitation_key(command.id) for _, key, _ in subject.replica.facts.all(InvitationRecord))
    return not is_listed or _has_entry(subject, access_key(CANCELLED, command.id))


def _has_entry(subject: _Subject, entry: str) -> bool:
    return any(key == entry for _, key, _ in subject.replica.facts.all(AccessRecord))


def _cidrs_of(host: Host, container: str) -> list[str]:
    objects = host.kernel.observe()
    return [item.cidr for item in objects if isinstance(item, ContainerAddress) and item.container == container]


# Any: each function takes the type of command that is its key.
HAS_TAKEN_EFFECT: dict[type, Callable[[_Subject, Any], bool]] = {
    events.AttachRequested: _is_attached,
    events.DetachRequested: _is_detached,
    events.Free: _is_released,
    events.Connect: _has_targets,
    events.Forget: _lacks_targets,
    events.Leave: _has_left,
    events.RemovePeers: _has_removed,
    events.LockNetwork: partial(_is_locked, expected=True),
    events.UnlockNetwork: partial(_is_locked, expected=False),
    events.RevokeHost: _is_revoked,
    events.CreateInvitation: _is_issued,
    events.CancelInvitation: _is_cancelled,
}
