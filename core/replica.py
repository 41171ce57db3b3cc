"""The replica: the pure state machine that makes every decision of one host. Start reading the project here.

`Replica.apply(event, at)` takes one event and the time, and returns the effects that follow. It does no input or output
and reads no clock; its random numbers come from a generator that it is given. So the agent, the simulator and the
replay of recordings all run this code, and the same events give the same effects.

- In: `core/events.py` lists everything that can happen to a host: messages, requests, timers, reports of disk and
  kernel.
- Out: `core/effects.py` lists everything a host can do: send, save, change the kernel, answer, set a timer.
- Between: facts (`core/facts/types.py`). Each host writes facts into its own stream and sends them to the others. Every
  host computes its view of the network from the facts of all (`docs/explanation/crdt.md`).
- Around: `adapters/agent/loop.py` reports events and carries out effects; `sim/world` does both for simulated hosts.

The parts, in the order in which they first read changed facts:

| Part | What it decides |
|---|---|
| `core/mesh` | whom to connect to, what to tell neighbours, which routes and transports frames take, ESP keys |
| `core/membership/incarnations.py` | what to write again after this host's journal was lost or rolled back |
| `core/dns` | which names this host registers, and what its name server answers |
| `core/ipam` | which host owns which addresses, and which container gets one |
| `core/services` | which ports lead to which endpoints |
| `core/attach` | which interfaces containers have, with which addresses, and whom they may reach |
| `core/mesh/underlay.py` | the MTU of containers; it publishes this host's own addresses |
| `core/policy/workloads.py` | nothing: it publishes which pod a container belongs to |
| `core/policy` | who may talk to whom |
| `core/membership/kubernetes_nodes.py` | on a Kubernetes node: whom to connect to, and whose addresses to take over |
| `core/membership/ephemeral_hosts.py` | when ephemeral hosts are removed, and when one stops allocating |
| `core/kernel` | what the kernel should hold, and the operations that lead there |
| `core/persistence/pending_writes.py` | when facts go to the journal, and which effects wait for that |
| `core/views` | nothing: it explains the state to people |

Each part is a `Component` (`core/component.py`), which names its own timers. This file keeps the other lists:

- `_list_event_handlers`: who handles each event, in order. Begin here to find out what happens to an event.
- `_list_command_handlers`: who carries out each command of people and scripts.
- `_list_readers`: who reads changed facts, in order, and says what the kernel should hold.

One `apply` has four steps. The event goes to its handlers, as do events that follow from it. Every reader takes in the
facts that have changed. `_flush` turns written facts into one `Persist`. Last, the `Reconciler` starts the operations
that the kernel lacks now.

The way of `weave attach`, from the event that starts it to the effect that ends it:

1. `AttachRequested` arrives: `adapters/agent/http/attach_routes.py` has received the request of the command.
2. `Attachments.attach` checks it, publishes the container's labels, and asks the `Allocator` for addresses. If this
   host has none left, the allocator asks other hosts (`Send`), and step 3 waits for their answer. Meanwhile the veth
   pair is made (`Interfaces.begin`); it has no address and is down.
3. `Attachments` writes the attachment and its names as facts. `_flush` emits `Persist`.
4. `Persisted` arrives. The facts enter the store, and neighbours are told of them (`Send`). The `Reconciler` compares
   `Replica.desired` with what the kernel holds, and emits `Execute` with the operations that are missing: network
   policy, addresses, interface up (`core/kernel/plan.py`).
5. `OpsDone` arrives. `Attachments.settle` finds fact and interface complete, and emits `Answer` with the addresses.

Rules of this file: it passes events on and keeps the order. It decides nothing that a part could decide.

The order of effects is a contract. A fact of ours goes to the journal first. Only when the commit is confirmed does it
enter the store; only then do neighbours hear of it (law S1) and requests get their answer. Until we know what others
know of us (`Mesh.in_sync`), our facts do not even get numbers: so a rolled-back journal is found out before a number is
used twice. While the disk takes nothing, the host works on with what it has, and tells others nothing new.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from core.attach.address_conflicts import AddressConflicts
from core.attach.attachments import Attachments
from core.attach.changed_range import ChangedRange
from core.attach.exposure import Exposure
from core.attach.gratuitous_arp import GratuitousArp
from core.attach.interfaces import Interfaces
from core.attach.mac_owners import MacOwners
from core.attach.orphans import Orphans
from core.attach.renumbering import Renumbering
from core.attach.stale_exposure import StaleExposure
from core.attach.subnet_isolation import SubnetIsolation
from core.attach.waiting_requests import WaitingRequests
from core.component import Component
from core.config import Config, Recovered
from core.context import Context
from core.dns.registry import Registry
from core.dns.zone import Zone
from core.effects import Effect
from core.events import (
    AddressesProbed,
    Allocate,
    AttachRequested,
    Claim,
    Command,
    CommandReceived,
    Connect,
    ContainerGone,
    DetachRequested,
    DialFailed,
    DnsServerStarted,
    EndpointsChecked,
    Event,
    FinishMigration,
    Forget,
    Free,
    FreeIdle,
    HandBack,
    KernelChanged,
    KernelDumped,
    Leave,
    LinkDown,
    LinkUp,
    Lookup,
    LookupSavedSettings,
    NameAdd,
    NameLookup,
    NameRemove,
    NodesListed,
    OpsDone,
    PathDown,
    PathUp,
    PeerTrafficSeen,
    Persisted,
    PersistFailed,
    PoliciesListed,
    PolicyDropsExplain,
    PolicyExplain,
    PolicyRemove,
    PolicySet,
    Prime,
    ProtocolViolated,
    Received,
    RemotePodsListed,
    RemovePeers,
    RequestCancelled,
    RestoreNames,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
    SetDockerState,
    SetNames,
    SetRemainingHosts,
    SetWorkload,
    Started,
    TimerFired,
    UnderlayChanged,
)
from core.facts.index import FactIndex
from core.ipam.absences import Absences
from core.ipam.address_requests import AddressRequests
from core.ipam.allocator import Allocator
from core.ipam.founder import Founder
from core.ipam.quorum import required_voters
from core.ipam.takeover_votes import TakeoverVotes
from core.kernel.desired import in_order
from core.kernel.objects import KernelObject
from core.kernel.plan import EXPOSED, AttachmentId
from core.kernel.policy_objects import PolicyChange
from core.kernel.reconciler import RUN_TIMER, Reconciler
from core.membership.ephemeral_hosts import EphemeralHosts
from core.membership.incarnations import Incarnations
from core.membership.kubernetes_nodes import ClusterNodes
from core.membership.migration import Migration
from core.mesh.encryption_change import EncryptionChange
from core.mesh.gossip import Gossip
from core.mesh.ipsec_rekey import IpsecRekey
from core.mesh.mesh import Mesh
from core.mesh.overlay import Overlay
from core.mesh.peer_addresses import PeerAddresses
from core.mesh.sparse_graph import SparseGraph
from core.mesh.underlay import Underlay
from core.persistence.pending_writes import PendingWrites
from core.policy.enforcement import Enforcement
from core.policy.workloads import Workloads, workload_names
from core.protocol.messages import EspOffer, EspTaken, Routed
from core.services.name_conflicts import NameConflicts
from core.services.services import Services
from core.types import Instant, PeerName, RequestId
from core.views.status import Status
from crdt.store import Joined, Pool, Store

# Each takes the event, or request and command, of its key. Mypy cannot express that, so the parameter is `Any`.
EventHandlers = dict[type[Event], tuple[Callable[[Any], None], ...]]
CommandHandlers = dict[type[Command], Callable[[RequestId, Any], None]]

GROWING = Allocate | Claim | NameAdd | SetNames | ServiceSet | ServiceBind | SetWorkload | PolicySet
"""Commands that add facts to our stream, whose size is limited."""
UNDURABLE = Allocate | Claim | RemovePeers | FinishMigration | Leave | HandBack
"""Commands that are refused while nothing can be saved. Otherwise they would be refused later, and still take effect
once the disk works."""
SELF_CONTAINED_TIMERS = (*Gossip.timers, *SparseGraph.timers, RUN_TIMER)
"""Frequent timers that affect other components only through facts and `Mesh.state`."""


class Replica:
    """The decisions of one host."""

    make_reconciler: type[Reconciler] = Reconciler
    """Another one replays recordings of earlier versions, see `sim.recording`."""

    def __init__(self, config: Config, recovered: Recovered, entropy: random.Random, pool: Pool | None = None) -> None:
        """Continue from what the journal held. Hosts of a simulation share their streams in a `pool`."""
        store, facts = Store(pool), FactIndex(recovered.origin)
        for delta in recovered.streams:
            result = store.join(delta)
            assert isinstance(result, Joined), f"the journal holds what it must not: {result}"
            facts.absorb(
                delta.origin, result.changed, (), store.stream(delta.origin) if delta.origin != facts.me else None
            )
        self._context = context = Context(config, store, facts, entropy)
        self.mesh = context.network = Mesh(context)
        self.reconciler = context.kernel = self.make_reconciler(context, self)
        self._pending_writes = PendingWrites(context)
        self._underlay = Underlay(context)
        self._overlay = Overlay(context, self.mesh)
        self._encryption_change = EncryptionChange(context, self.mesh, self._overlay, self.reconciler)
        self._ipsec_rekey = IpsecRekey(context, self.mesh, self._overlay, self.reconciler)
        self.allocator = Allocator(context, self)
        self._address_requests = AddressRequests(context, self.allocator)
        self._takeover_votes = TakeoverVotes(context)
        self._migration = Migration(context, self.allocator)
        self.cluster_nodes = ClusterNodes(context, self.mesh, self.allocator)
        self._ephemeral_hosts = EphemeralHosts(context, self.mesh, self.allocator)
        self._absences = Absences(context)
        self.zone = Zone(context)
        self.names = Registry(context, self.zone, NameConflicts(context))
        self._workloads = Workloads(context)
        self._subnet_isolation = SubnetIsolation(context)
        self._address_conflicts = AddressConflicts(context)
        self._mac_owners = MacOwners(context)
        self._peer_addresses = PeerAddresses(context)
        self._exposure = Exposure(context, self.allocator)
        self.policy = Enforcement(context, self.reconciler)
        self.interfaces = Interfaces(context, self.reconciler, self._address_conflicts, self._exposure, self.policy)
        self._gratuitous_arp = GratuitousArp(context, self.interfaces)
        self.attachments = Attachments(
            context,
            self.allocator,
            self.names,
            self.reconciler,
            self.interfaces,
            self._exposure,
            self._address_conflicts,
            self._gratuitous_arp,
            self._workloads,
        )
        self._waiting_requests = WaitingRequests(context, self.attachments)
        self.orphans = Orphans(context, self.allocator, self.attachments, self.interfaces, self._gratuitous_arp)
        self._stale_exposure = StaleExposure(context)
        self._founder = Founder(context, self.allocator, self.mesh.gossip)
        self._renumbering = Renumbering(context, self.allocator, self.attachments, self.interfaces)
        self._changed_range = ChangedRange(context)
        self._incarnations = Incarnations(
            context, self._pending_writes, self.mesh, self.allocator, self.attachments, self.names, self._workloads
        )
        self.services = Services(context, self.attachments, self._incarnations)
        self._readers = self._list_readers()
        self._event_handlers = self._list_event_handlers()
        self._command_handlers = self._list_command_handlers()
        parts = (*vars(self).values(), *vars(self.mesh).values())
        self._timers = {prefix: part for part in parts if isinstance(part, Component) for prefix in part.timers}
        self._facts_seen: tuple[object, ...] | None = None

    # The lists.

    def _list_readers(self) -> tuple[Component, ...]:
        """Return the parts that read changed facts, in order. Some of them have work only on hosts with a datapath."""
        always: tuple[Component, ...] = (
            self.mesh,
            self._stale_exposure,
            self._incarnations,
            self.orphans,
            self._workloads,
            self.names,
            self._takeover_votes,
            self._absences,
            self._ephemeral_hosts,
            self._founder,
            self.allocator,
            self._renumbering,
            self._changed_range,
            self.services,
            self.zone,
            self._underlay,
            self.policy,
        )
        with_datapath: tuple[Component, ...] = (
            self._encryption_change,
            self._ipsec_rekey,
            self._exposure,
            self._gratuitous_arp,
            self._subnet_isolation,
            self._mac_owners,
            self._peer_addresses,
            self._address_conflicts,
            self._overlay,
        )
        return (*always, *with_datapath) if self._context.config.datapath else always

    def _list_event_handlers(self) -> EventHandlers:
        """Return who handles each event, in order."""
        mesh, attachments, waiting = self.mesh, self.attachments, self._waiting_requests
        return {
            Started: (
                self._absences.started,
                mesh.started,
                self.allocator.started,
                self.reconciler.started,
            ),
            LinkUp: (mesh.dialler.link_up, mesh.sessions.link_up),
            DialFailed: (mesh.dialler.dial_failed,),
            LinkDown: (mesh.sessions.link_down,),
            Received: (self._received,),
            ProtocolViolated: (mesh.sessions.protocol_violated,),
            PathUp: (mesh.transport_selection.path_up, self._gratuitous_arp.path_up),
            PathDown: (mesh.transport_selection.path_down,),
            PeerTrafficSeen: (mesh.sparse_graph.talked,),
            TimerFired: (self._timer_fired,),
            Persisted: (
                self._pending_writes.persisted,
                mesh.gossip.persisted,
                self.orphans.persisted,
                attachments.persisted,
            ),
            PersistFailed: (self._pending_writes.failed,),
            CommandReceived: (self._commanded,),
            RequestCancelled: (
                self._address_requests.cancelled,
                self.allocator.cancelled,
                waiting.cancelled,
                self.names.cancelled,
            ),
            AttachRequested: (waiting.asked,),
            DetachRequested: (waiting.asked,),
            ContainerGone: (
                waiting.container_gone,
                self.orphans.container_gone,
                self.allocator.container_gone,
                self._workloads.container_gone,
                attachments.container_removed,
            ),
            KernelDumped: (
                mesh.kernel_dumped,
                self._ipsec_rekey.find_lost,
                self.orphans.kernel_dumped,
                attachments.detect_exited_containers,
                self._stale_exposure.kernel_dumped,
                self.services.kernel_dumped,
                self.reconciler.kernel_dumped,
                self.policy.kernel_dumped,
                self._ipsec_rekey.kernel_dumped,
                attachments.kernel_dumped,
            ),
            KernelChanged: (self.reconciler.kernel_changed,),
            OpsDone: (
                self.reconciler.ops_done,
                self.policy.ops_done,
                self._ipsec_rekey.ops_done,
                self._gratuitous_arp.ops_done,
                attachments.ops_done,
            ),
            AddressesProbed: (self.allocator.probed, self._address_conflicts.probed),
            EndpointsChecked: (self.services.checked,),
            UnderlayChanged: (self._underlay.seen,),
            DnsServerStarted: (self.zone.asked,),
            NodesListed: (self.cluster_nodes.listed,),
            PoliciesListed: (self.policy.registry.listed,),
            RemotePodsListed: (self.policy.remote_pods_listed,),
        }

    def _list_command_handlers(self) -> CommandHandlers:
        """Return who carries out and answers each command."""
        requests, names, services = self._address_requests, self.names, self.services.commands
        return {
            Connect: self.mesh.dialler.connect,
            Forget: self.mesh.dialler.forget,
            RemovePeers: self.allocator.remove_peers,
            SetRemainingHosts: self._migration.set_remaining,
            FinishMigration: self._migration.finish,
            Prime: self.allocator.prime,
            Leave: self.allocator.leave,
            HandBack: self.allocator.hand_back,
            Allocate: requests.allocate,
            Claim: requests.claim,
            Lookup: requests.lookup,
            Free: requests.free,
            FreeIdle: requests.free_idle,
            SetDockerState: requests.docker_seen,
            NameAdd: names.add,
            NameRemove: names.remove,
            NameLookup: names.lookup,
            SetNames: self.attachments.name,
            RestoreNames: names.restore_names,
            LookupSavedSettings: self.attachments.look_up_saved_settings,
            **dict.fromkeys((ServiceSet, ServiceBind, ServiceRemove), services.perform),
            SetWorkload: self._workloads.publish,
            **dict.fromkeys((PolicySet, PolicyRemove, PolicyExplain, PolicyDropsExplain), self.policy.perform),
        }

    # What happens.

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        """Handle an event at a time, and return the effects to carry out, from left to right."""
        context = self._context
        context.at = at
        context.following.append(event)
        while context.following:
            while context.following:
                following = context.following.popleft()
                for handle in self._event_handlers[type(following)]:
                    handle(following)
            self._catch_up(event)
            self._waiting_requests.resume()
        self._flush()
        self.reconciler.work()
        effects, context.effects = context.effects, []
        return effects

    def _received(self, event: Received) -> None:
        """Pass a message on to the part that it is for."""
        mesh, message = self.mesh, event.message
        if not mesh.sessions.received(event.link, message):
            return
        if isinstance(message, EspOffer | EspTaken):
            self._ipsec_rekey.received(event.link, message)
        elif isinstance(message, Routed):
            for source, body in mesh.relay.received(message):
                self.allocator.received(source, body)
        else:
            mesh.gossip.received(event.link, message)

    def _timer_fired(self, event: TimerFired) -> None:
        """Tell the part that has set a timer. Recordings of earlier versions have some that nobody sets any more."""
        for prefix, part in self._timers.items():
            if event.name.startswith(prefix):
                part.timer(event.name)
                return

    def _commanded(self, event: CommandReceived) -> None:
        """Have a command carried out, unless there is no room for what it adds, or it cannot be saved."""
        request, command = event.request, event.command
        excess = self._context.excess() if isinstance(command, GROWING) else ""
        if excess:
            self._context.refuse(request, excess)
        elif self._pending_writes.trouble and isinstance(command, UNDURABLE):
            self._context.refuse(request, self._pending_writes.refusal())
        else:
            self._command_handlers[type(command)](request, command)

    def _catch_up(self, event: Event) -> None:
        """Let every part read the facts that have changed.

        Most messages, commits and `SELF_CONTAINED_TIMERS` change no fact; then there is nothing to do. After a command
        or another timer, any part may have changed something.
        """
        self._incarnations.start_new_if_rolled_back()
        state = (self._context.facts.revision, *self.mesh.state())
        is_self_contained = isinstance(event, TimerFired) and event.name in SELF_CONTAINED_TIMERS
        if state == self._facts_seen and (is_self_contained or isinstance(event, Received | Persisted)):
            return
        self._facts_seen = state
        for part in self._readers:
            part.facts_changed()

    def _flush(self) -> None:
        """Save the facts that were written, and release the effects that wait for no commit."""
        if self._pending_writes.trouble:
            self.attachments.disk_failed(self._pending_writes.refusal())
            # Undoing an attachment also removed its names.
            self.zone.facts_changed()
        self._pending_writes.flush()
        self._incarnations.flushed()

    # What parts ask of the whole host.

    @property
    def may_remove(self) -> bool:
        """Whether the reconciler may remove what is not desired.

        The first dump may show interfaces without a record that containers still use; `Orphans` claims them first.
        """
        return self._incarnations.is_complete and self._context.has_claimed

    def desired(self, owners: tuple[AttachmentId, ...] | None = None) -> tuple[KernelObject, ...]:
        """Return what the kernel should hold: everything, or only the objects of some attachments (`EXPOSED` for the
        host itself).

        It contains no interface until our own facts are certain to be complete: until then a missing fact proves
        nothing.
        """
        if not self._context.config.datapath:
            return ()
        found = [*self.orphans.objects(owners)]
        if self._incarnations.is_complete:
            found.extend(self.interfaces.desired(owners))
        if owners is None or EXPOSED in owners:
            for part in self._readers:
                found.extend(part.desired_objects())
        return in_order(found)

    def take_policy_change(self) -> PolicyChange | None:
        """Return what has changed in the tables of network policy since the last call; None if nothing has."""
        return self.policy.take_change()

    def vacate(self, then: Callable[[], None]) -> None:
        """Remove services, names and interfaces before a reset; call `then` when the last interface is gone."""
        self.services.leave()
        self.names.clear()
        self._workloads.clear()
        self.attachments.detach_all(then)

    # What others read.

    @property
    def config(self) -> Config:
        """The settings, with the present MTU."""
        return self._context.config

    @property
    def store(self) -> Store:
        """The facts of all hosts; of our own only those that are on disk."""
        return self._context.store

    @property
    def facts(self) -> FactIndex:
        """The parsed facts of all hosts; our own as soon as they are written."""
        return self._context.facts

    @property
    def marks(self) -> dict[str, int]:
        """How often each coverage mark was reached; do not change it."""
        return self._context.marks

    def queues(self) -> dict[str, int]:
        """Return the length of each queue by name. Each has a limit."""
        return {**self._pending_writes.queues(), "addresses": self.allocator.waiting}

    def voters(self) -> tuple[PeerName, ...]:
        """Return the peers that must answer before any peer is removed, this host included, sorted by name."""
        return required_voters(self._context, ())

    def describe(self, at: Instant) -> Status:
        """Take a snapshot for people and scripts. O(all facts)."""
        context = self._context
        context.at = at
        ipam = self.allocator.describe(self._ephemeral_hosts.warnings())
        alarms = self.mesh.alarms() + (() if ipam is None else (*ipam.alarms, *ipam.conflicts))
        alarms += self.cluster_nodes.alarms()
        alarms += tuple(self._mac_owners.alarms())
        if self._incarnations.alarm:
            alarms = (self._incarnations.alarm, *alarms)
        if self._pending_writes.trouble:
            alarms = (f"nothing can be saved: {self._pending_writes.trouble}", *alarms)
        return Status(
            config=context.config,
            incarnation=context.facts.me.incarnation,
            mesh=self.mesh.describe(),
            ipam=ipam,
            attachments=self.interfaces.describe(),
            names=self.zone.describe(),
            services=self.services.describe(),
            kernel=self.reconciler.describe(),
            disk=self._pending_writes.trouble,
            origins=len(context.store.origins()),
            facts=context.store.fact_count(),
            digest=f"{context.store.digest.root:032x}",
            alarms=alarms,
            kept=self.attachments.kept.containers(),
            policy=self.policy.describe(),
            workloads=workload_names(context.facts),
        )
