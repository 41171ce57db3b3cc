"""Reclaims the address ranges of short-lived hosts (`--ephemeral`) that stay unreachable, without an operator.

An unreachable host may be dead or only partitioned, so an ephemeral host holds its ranges under a time-limited lease.
This module implements both sides of that lease:
- An ephemeral host that is cut off from the main part of the network stops allocating after half of its timeout.
- After the full timeout, another host takes over the ranges, as `weave rmpeer` does (`core.ipam.removal.takeover`).

Source: Gray and Cheriton, "Leases" (1989); Tailscale's ephemeral nodes.
"""

from core.component import Component
from core.context import Context
from core.facts.keys import ephemeral_key, read_link_key
from core.facts.membership import has_left
from core.facts.priorities import Priority
from core.facts.removed_peers import Position, position
from core.facts.types import EphemeralRecord, LinkRecord
from core.ipam.allocation.allocator import Allocator
from core.ipam.removal.quorum import required_voters
from core.ipam.removal.takeover_votes import takeovers
from core.ipam.removal.unreachable_peers import HELD_LINKS_MS, removal_caveat
from core.mesh.connections.reauthentication import JUMP_MS
from core.mesh.connections.sessions import HEARTBEAT_MS, SILENCE_MS
from core.mesh.ephemeral_peers import is_ephemeral, timeout_of
from core.mesh.mesh import Mesh
from core.types import PeerName
from core.wording.peer_names import PeerLabels

TIMER = "ephemeral/check"
CHECK_MS = 10_000
REJOIN_MS = 10_000
"""How long a host that was cut off waits when it is back, to learn whether it was removed."""
STALE_LINKS_MS = SILENCE_MS + HEARTBEAT_MS
"""How long after a system suspend a connection can seem to work, although the neighbour has closed it."""
TURN_MS, TURNS_MAX = 30_000, 4
"""How long each host waits for the one before it. The last ones wait equally long; the lowest name proceeds."""


class EphemeralHosts(Component):
    """The lease of this host if it is ephemeral, and the timeouts of the others. Idle in a network without any.

    The lease lasts half of the timeout. The second half allows for clock drift, and for the time that both sides need
    to detect a partition.

    A host gets no lease while it knows of a takeover that names it. The remover may have completed that takeover just
    before a partition or a crash, so that not even the voters know the result. A remover that sees the host return
    ends the takeover within `CHECK_MS`, and the takeover of a dead remover ends when that remover is removed.

    The monotonic clock stops during a system suspend, so forward jumps of the wall clock also count against the lease.
    A step by NTP looks the same; at worst it delays allocations by a minute.

    A removal is never forced: all remaining hosts must agree. Other unreachable ephemeral hosts cannot agree, so they
    are added to the removal, but each is removed only after its own timeout. A permanent (non-ephemeral) host is never
    added.

    A timeout runs only while this host reaches all permanent hosts, because the ephemeral host may still be connected
    to an unreachable one. Any new fact from the ephemeral host restarts the timeout.
    """

    timers = (TIMER,)

    def __init__(self, context: Context, mesh: Mesh, allocator: Allocator) -> None:
        self._context = context
        self._mesh = mesh
        self._allocator = allocator
        timeout_ms = context.config.ephemeral_ms
        self._record = EphemeralRecord(timeout_ms, context.config.version) if timeout_ms else None
        self._is_checking = False
        self._checked_ms: int | None = None
        self._offset_ms: int | None = None
        """The wall clock minus the monotonic clock, at the previous event."""
        self._sleeps: list[tuple[int, int]] = []
        """The system suspends within `STALE_LINKS_MS`: when each ended on the monotonic clock, and its duration."""
        self._seen: tuple[object, ...] = ()
        self._was_cut_off = False
        self._back_since_ms: int | None = None
        """Since when this host has been on the main side, on the monotonic clock."""
        self._had_ranges = False
        """Whether it owned ranges then, which may have been taken over."""
        self._silent: dict[PeerName, tuple[Position, int]] = {}
        """Unreachable ephemeral peers: how far their facts are known, and since when their timeout runs."""

    def count_sleep(self) -> None:
        """Deduct a system suspend from the lease. Called before each event, because any event may allocate."""
        at = self._context.at
        if self._record is None:
            return
        before_ms, self._offset_ms = self._offset_ms, at.wall_ms - at.mono_ms
        if before_ms is not None and (slept_ms := self._offset_ms - before_ms) > JUMP_MS:
            self._sleeps.append((at.mono_ms, slept_ms))
            self._allocator.shorten_lease(slept_ms)

    def facts_changed(self) -> None:
        """Publish whether this host is ephemeral, start the checks if any is, and get a lease without delay."""
        context, record = self._context, self._record
        if record is None:
            context.publisher.withdraw(ephemeral_key(), EphemeralRecord)
        else:
            context.publisher.publish(ephemeral_key(), record, Priority.ESSENTIAL)
        if not self._is_checking and context.facts.has(EphemeralRecord):
            self._is_checking = True
            context.timer(TIMER, CHECK_MS)
        if context.config.ephemeral_ms and self._allocator.is_suspended:
            link_count = len(self._mesh.sessions.links)
            seen = (context.network.reached, context.in_sync, link_count, self._allocator.ring, self._remover())
            if seen != self._seen:
                self._seen = seen
                self._renew()

    def timer(self, _name: str) -> None:
        """Renew our lease, and remove the peers whose timeout is over."""
        self._context.timer(TIMER, CHECK_MS)
        if self._context.config.ephemeral_ms:
            self._renew()
            if self._context.in_sync and self._allocator.ring is not None and self._allocator.is_suspended:
                self._was_cut_off = True
        self._remove_silent()

    def warnings(self) -> tuple[str, ...]:
        """Return why this host allocates nothing, or why it does not remove ephemeral hosts that are unreachable."""
        context, labels = self._context, PeerLabels(self._context)
        if not self._is_checking or self._allocator.ring is None:
            return ()
        if self._allocator.is_suspended:
            return (self._allocator.suspension,)
        lost = [peer for peer in self._members() if not context.network.reachable(peer)]
        ephemeral = [peer for peer in lost if is_ephemeral(context.facts, peer)]
        absent = self._absent_permanent() if ephemeral else []
        if not absent:
            return ()
        return (
            f"the unreachable ephemeral hosts {labels.listed(ephemeral)} are not removed while {labels.listed(absent)} "
            f"is unreachable: start it or, if it is gone for good, run "
            f"'weave rmpeer {labels.typed((*absent, *ephemeral))}'{removal_caveat(context, (*absent, *ephemeral))}",
        )

    # The lease of this host.

    def _renew(self) -> None:
        context, now_ms = self._context, self._context.at.mono_ms
        if self._checked_ms is not None and now_ms - self._checked_ms >= context.config.ephemeral_ms // 2:
            # The machine was frozen, so its connections prove nothing.
            self._was_cut_off, self._back_since_ms = True, None
        self._checked_ms = now_ms
        self._allocator.lease_obstacle = ""
        # Connections may only show the state before a suspend, so the lease counts from then.
        self._sleeps = [(woke_ms, ms) for woke_ms, ms in self._sleeps if now_ms - woke_ms < STALE_LINKS_MS]
        lease_ms = context.config.ephemeral_ms // 2 - sum(ms for _, ms in self._sleeps)
        if lease_ms <= 0:
            self._was_cut_off = True
        # Without a ring, a host that has lost its journal does not know yet who may have removed it.
        ring = self._allocator.ring
        if lease_ms <= 0 or not context.in_sync or ring is None or not self._is_on_main_side():
            self._back_since_ms = None
            return
        if self._back_since_ms is None or self._allocator.is_suspended:
            self._had_ranges = context.me in ring.view().shares()
        if self._back_since_ms is None:
            self._back_since_ms = now_ms
        if remover := self._remover():
            self._allocator.lease_obstacle = self._unfinished_removal(remover)
            return
        is_informed = not self._was_cut_off and (self._mesh.gossip.has_caught_up or len(self._members()) == 1)
        if self._allocator.is_suspended and not is_informed and now_ms - self._back_since_ms < REJOIN_MS:
            return
        # After a start of this host or of a neighbour, hosts may count as reachable only because a journal has links
        # to them. That ends after `HELD_LINKS_MS`.
        permanent = [peer for peer in self._members() if not is_ephemeral(context.facts, peer)]
        is_connected = any(peer in self._mesh.sessions.links for peer in permanent)
        is_recent = now_ms - self._back_since_ms <= HELD_LINKS_MS + REJOIN_MS
        if permanent and not is_connected and self._had_ranges and is_recent:
            return
        is_certain = is_connected or now_ms - context.started_ms >= HELD_LINKS_MS
        self._allocator.allow_until(now_ms + (lease_ms if is_certain else min(lease_ms, 2 * CHECK_MS)))

    def _remover(self) -> PeerName | None:
        """Return a host that is removing this one, as far as this one knows."""
        context = self._context
        return min(
            (taker for taker, record in takeovers(context).items() if context.me in record.targets), default=None
        )

    def _unfinished_removal(self, remover: PeerName) -> str:
        """Return the message of a host that waits for the result of its own removal."""
        context, labels = self._context, PeerLabels(self._context)
        # The other targets cannot vote, so they must be removed together with the remover.
        targets = takeovers(context)[remover].targets
        lost = [peer for peer in self._members() if peer in targets and not context.network.reachable(peer)]
        gone, name = (remover, *lost), labels.of(remover)
        return (
            f"this ephemeral host assigns no new addresses, because {name} has begun to remove it and the result is "
            f"unknown; start or reconnect {name} or, if it is gone for good, run "
            f"'weave rmpeer {labels.typed(gone)}'{removal_caveat(context, gone)}"
        )

    def _is_on_main_side(self) -> bool:
        """Return whether no other group of hosts can remove this one.

        The main side of a partition is any side with a permanent host. In a network without permanent hosts, it is the
        side with a majority of the hosts. The lease is renewed only on the main side.
        """
        context, facts = self._context, self._context.facts
        members = self._members()
        if len(members) > 1 and not self._mesh.sessions.links:
            return False
        # A host that was reset removes no peers.
        present = (peer for peer in members if not has_left(facts, peer))
        permanent = [peer for peer in present if not is_ephemeral(facts, peer)]
        if permanent:
            return any(map(context.network.reachable, permanent))
        lost = [peer for peer in members if not context.network.reachable(peer)]
        # Hosts that have joined since the partition began must not turn a minority into a majority.
        linked = {read_link_key(key): None for peer in lost for key, _ in facts.of(peer, LinkRecord)}
        witnesses = sum(1 for peer in members if peer in linked and context.network.reachable(peer))
        return 2 * len(lost) < len(members) and not 0 < witnesses < len(lost)

    # The timeouts of other hosts.

    def _remove_silent(self) -> None:
        context, facts, now_ms = self._context, self._context.facts, self._context.at.mono_ms
        lost = [peer for peer in self._members() if not context.network.reachable(peer) and is_ephemeral(facts, peer)]
        if lost and (self._absent_permanent() or (context.config.ephemeral_ms and not self._is_on_main_side())):
            lost = []
        before, self._silent = self._silent, {}
        for peer in lost:
            known, since_ms = before.get(peer, (None, now_ms))
            self._silent[peer] = (position(context, peer), since_ms if known == position(context, peer) else now_ms)
        turn_ms = self._turn() * TURN_MS if lost else 0
        due = {
            peer: known
            for peer, (known, since_ms) in self._silent.items()
            if now_ms - since_ms >= timeout_of(facts, peer) + turn_ms
        }
        self._allocator.remove_ephemeral(lost, due)

    def _turn(self) -> int:
        """Return how many hosts come before this one.

        Hosts start a removal at staggered times, permanent hosts first. The next host therefore steps in if the first
        one runs a version without this feature.
        """
        context, bootstrap = self._context, self._allocator.bootstrap
        others = () if bootstrap is None else filter(context.network.reachable, bootstrap.membership.other_members())
        order = sorted((is_ephemeral(context.facts, peer), peer) for peer in (context.me, *others))
        return min([peer for _, peer in order].index(context.me), TURNS_MAX)

    def _members(self) -> list[PeerName]:
        """Return this host, and the known peers that were not removed."""
        removed = self._context.removed_peers()
        return [peer for peer in self._context.facts.peers() if peer == self._context.me or peer not in removed]

    def _absent_permanent(self) -> list[PeerName]:
        context = self._context
        lost = (peer for peer in required_voters(context, ()) if not context.network.reachable(peer))
        return [peer for peer in lost if not is_ephemeral(context.facts, peer)]
