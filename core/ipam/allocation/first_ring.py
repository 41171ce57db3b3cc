"""Forms the ring as soon as hosts have joined each other, and merges rings that no container has used yet.

Without `--ipalloc-init`, a host's quorum follows from its number of peers, so two quorums need not overlap. If the vote
waited for the first container, each side of a partition could divide the range. Hosts are certainly connected only when
they join, so the vote is held then. `core.ipam.ring.first_block` then gets each host addresses of its own.

Such a ring exists before anyone has asked for it, so it must not keep two networks apart that are connected later:

- A ring is tentative while all of its members publish a `TentativeRecord`. A host withdraws that record when it has a
  container address, or when another member has none, so a ring that was used stays binding.
- The members of a tentative ring move to any binding ring of the same range, or else to the one with the lowest ID.
- A member that was unreachable meanwhile may have started containers. It follows the others, and its addresses
  become provisional (`core.attach.renumbering`).
"""

from collections.abc import Iterator

from core.component import Component
from core.context import Context
from core.facts.keys import ring_prefix, tentative_key
from core.facts.priorities import Priority
from core.facts.types import RingClaim, TentativeRecord
from core.ipam.allocation.allocator import Allocator
from core.ipam.allocation.leases import has_container_addresses
from core.ipam.allocation.reinstalled_founder import CatchesUp, mark_leases_provisional
from core.ipam.ring.bootstrap import Bootstrap
from core.ipam.ring.ring_membership import ring_id_of
from core.log_level import LogLevel
from core.wording.peer_names import PeerLabels


class FirstRing(Component):
    """Starts the vote, publishes whether this host's ring is tentative, and leaves it for another."""

    def __init__(self, context: Context, allocator: Allocator, gossip: CatchesUp) -> None:
        self._context = context
        self._allocator = allocator
        self._gossip = gossip
        self._has_followed = False
        """A host follows only once in each run, because two hosts that follow each other would swap rings forever."""

    def facts_changed(self) -> None:
        """O(1) while all hosts share one binding ring."""
        context, bootstrap = self._context, self._allocator.bootstrap
        if bootstrap is None or not context.in_sync:
            return
        if bootstrap.ring is None:
            if self._gossip.has_caught_up and not self._allocator.is_resetting and bootstrap.should_vote_early():
                bootstrap.need()
        elif bootstrap.membership.peers_on_other_rings() and self._allocator.may_switch:
            self._merge(bootstrap)
        if self._is_tentative(bootstrap):
            context.publisher.publish(tentative_key(), TentativeRecord(bootstrap.membership.ring), Priority.ESSENTIAL)
        else:
            context.publisher.withdraw(tentative_key(), TentativeRecord)

    def _is_tentative(self, bootstrap: Bootstrap) -> bool:
        config = self._context.config
        if bootstrap.membership.is_withdrawn or config.is_node or config.seed.mode == "seed" or config.seed.count:
            return False
        if bootstrap.ring is None:
            return bootstrap.is_first_host()
        are_others_tentative = bootstrap.membership.are_others_tentative()
        return are_others_tentative and not has_container_addresses(self._context.facts, self._context.me)

    def _merge(self, bootstrap: Bootstrap) -> None:
        """Move to the ring that all tentative rings move to, or to the one for which the others have left ours."""
        membership = bootstrap.membership
        in_use = [home.ring for home in membership.peers_on_other_rings().values()]
        others = {ring_id_of(bootstrap.universe, names): names for names in bootstrap.other_ring_ids()}
        others = {ring: names for ring, names in others.items() if ring in in_use}
        if self._is_tentative(bootstrap) and membership.is_tentative(membership.ring):
            best = min((membership.ring, *others), key=membership.precedence)
            if best != membership.ring:
                self._switch(others[best], "no container had an address from this host's division of the range")
        elif bootstrap.is_default_voter() and not self._has_followed:
            rings = (ring for ring in self._rings_to_follow(bootstrap) if ring in others)
            if ring := next((ring for ring in rings if not membership.is_tentative(ring)), ""):
                self._has_followed = True
                self._switch(others[ring], "the other hosts have abandoned this host's division of the range")
                mark_leases_provisional(self._context, self._allocator.leases)

    def _rings_to_follow(self, bootstrap: Bootstrap) -> Iterator[str]:
        """Yield the other rings to which our first host has moved, or any former member if this host is the last."""
        membership, facts, ring = bootstrap.membership, self._context.facts, bootstrap.ring
        assert ring is not None, "there is one to leave"
        # A first host that was reset or removed has lost the lowest address. After a purge, nothing else shows that.
        is_founder_owner = ring.view().owner_at(ring.universe.parts[0].lo) == ring.sole_founder
        is_last, prefix = membership.count(membership.ring) == 1, ring_prefix(membership.ring)
        for peer, home in membership.peers_on_other_rings().items():
            has_left_us_alone = is_last and any(key.startswith(prefix) for key, _ in facts.of(peer, RingClaim))
            # A host that was reset or reinstalled may be in any ring, and does not speak for its former network.
            is_first_host = is_founder_owner and peer == ring.sole_founder
            if (is_first_host or has_left_us_alone) and bootstrap.may_vote(peer):
                yield home.ring

    def _switch(self, names: tuple[str, ...], why: str) -> None:
        listed = PeerLabels(self._context).listed(names)
        self._allocator.switch(names)
        self._context.log(LogLevel.INFO, f"this host has joined the address allocation founded by {listed}: {why}")
