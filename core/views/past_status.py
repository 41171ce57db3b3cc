"""Reconstructs a host's status at an earlier time, which `weave at` shows and `weave why` explains.

The status is computed from facts (replicated records), so the same code works on the facts that the host had then.
Anything that is not stored as a fact is unavailable: connection errors, pending requests, kernel state and transient
alarms. The IP range and nickname come from the facts; other settings have their current values.
"""

import random
from collections.abc import Iterable
from dataclasses import replace

from core.attach.status import AttachmentStatus
from core.config import Config
from core.context import Context, FixedNetwork
from core.dns.zone import Zone
from core.facts.index import FactIndex
from core.facts.keys import home_key, peer_key, read_attachment_key
from core.facts.types import AttachmentRecord, HomeRecord, PeerRecord
from core.ipam.address_range import universe_of
from core.ipam.allocation.delayed_release import DelayedRelease
from core.ipam.allocation.leases import Leases
from core.ipam.removal.takeover_votes import apply_fences
from core.ipam.ring.bootstrap import Bootstrap
from core.ipam.ring.owned_ranges import Space
from core.ipam.status import IpamStatus
from core.ipam.status import describe as describe_ipam
from core.kernel.desired_interfaces import host_side_ifname
from core.mesh.build_status import describe_facts
from core.mesh.routing.short_ids import ShortIds
from core.mesh.routing.topology import Topology
from core.policy.workloads import workload_names
from core.services.build_status import LocalFindings, describe
from core.services.registry import ServiceRegistry
from core.services.status import ServiceStatus
from core.types import Instant, PeerName
from core.views.status import Status
from crdt.fact import Delta, Origin
from crdt.store import Joined, Store

NOT_IN_HISTORY = "kernel state is not recorded in the history"


class Past:
    """A read-only snapshot of one host's facts and views at one time."""

    def __init__(self, config: Config, streams: Iterable[Delta], at_ms: int, entropy: random.Random) -> None:
        """Load whole, previously verified streams. `at_ms` is a time on the host's wall clock. O(all facts).

        `entropy` is never used, because views make no decisions.
        """
        store = Store()
        for delta in streams:
            result = store.join(delta)
            assert isinstance(result, Joined), f"streams are verified before: {result}"
        origins = store.incarnations(config.peer)
        facts = FactIndex(origins[-1] if origins else Origin(config.peer, 1))
        for origin in store.origins():
            stream = store.stream(origin)
            assert stream is not None, "origins come from the store"
            facts.absorb(origin, tuple(stream.live()), (), stream)
        self.context = Context(_as_then(config, facts), store, facts, entropy, Instant(0, at_ms))
        """The facts, with the settings of that time."""
        apply_fences(self.context)
        self.topology = Topology(self.context)
        """The links between hosts at that time."""
        self.topology.refresh()
        topology = self.topology
        self.context.network = FixedNetwork(reached=topology.reached, next_hops=topology.next_hops)
        universe = self.context.config.universe
        self.seed = None if universe is None else Bootstrap(self.context, universe)
        """The ring's bootstrap state, or None if allocation is disabled."""
        if self.seed is not None:
            self.seed.recognise()

    def describe(self) -> Status:
        """Return the parts of the status that can be derived from facts. O(all facts)."""
        context = self.context
        # DNS waits some seconds for a path to a connected peer, but no time passes here.
        hops = self.topology.next_hops
        routed = FixedNetwork(reached=frozenset((context.me, *hops)), next_hops=hops)
        ipam, zone = self._ipam(), Zone(replace(context, network=routed))
        zone.facts_changed()
        return Status(
            config=context.config,
            incarnation=context.facts.me.incarnation,
            mesh=describe_facts(context, self.topology, ShortIds(context)),
            ipam=ipam,
            attachments=tuple(self._attachments()),
            names=zone.describe(),
            services=self.services(),
            kernel=(),
            disk="",
            origins=len(context.store.origins()),
            facts=context.store.fact_count(),
            digest=f"{context.store.digest.root:032x}",
            problems=() if ipam is None else ipam.problems,
            workloads=workload_names(context.facts),
        )

    def services(self) -> tuple[ServiceStatus, ...]:
        """Return the status of the services, without the results of this host's own checks."""
        return describe(ServiceRegistry(self.context), LocalFindings())

    def reachable(self, peer: PeerName) -> bool:
        """Return whether there was a route to a peer."""
        return self.context.network.reachable(peer)

    def _ipam(self) -> IpamStatus | None:
        seed, context = self.seed, self.context
        if seed is None:
            return None
        held = Leases(context)
        space = None if seed.ring is None else Space(context, seed.ring, held)
        return describe_ipam(context, seed, held, DelayedRelease(context, held), (), space, None, ())

    def _attachments(self) -> Iterable[AttachmentStatus]:
        for key, record in self.context.facts.of(self.context.me, AttachmentRecord):
            container, ifname = read_attachment_key(key)
            yield AttachmentStatus(
                container=container,
                ifname=ifname,
                mac=record.mac,
                addresses=record.addresses,
                netns=record.netns,
                host_ifname=host_side_ifname(self.context.config, (container, ifname)),
                is_up=False,
                waits_for=NOT_IN_HISTORY,
            )


def _as_then(config: Config, facts: FactIndex) -> Config:
    """Return the configuration, overridden with the values that the facts record."""
    peer = facts.get(config.peer, peer_key(), PeerRecord)
    if peer is not None:
        config = replace(config, nickname=peer.nickname, version=peer.version, port=peer.port)
    home = facts.get(config.peer, home_key(), HomeRecord)
    if home is None or home.universe == str(config.universe or ""):
        return config
    if not home.universe:
        return replace(config, universe=None, default_subnet=())
    return replace(config, universe=universe_of(home.universe), default_subnet=())
