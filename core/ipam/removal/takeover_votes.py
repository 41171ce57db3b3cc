"""Casts this host's vote when another host takes over the address ranges of a dead host (`weave rmpeer`).

The host that runs the takeover (`core.ipam.removal.takeover`) is the remover, and the dead host is the target. A vote
is called a fence. It reports the last record that this host has received from the target, and promises to ignore any
address range that the target grants in a later record. With a fence from every host, the remover knows which of the
target's ranges went to live hosts, and can safely take the rest.

The protocol has three steps:

1. **Propose.** The removing host publishes a fact that lists the dead hosts. Every known host must respond, except the
   dead hosts and those that were removed earlier and have been silent since. Each host computes this list from its own
   facts, and waits until its list matches the remover's.
2. **Fence.** Each host responds with the latest fact that it holds from the dead host. It also promises that, until the
   takeover ends, it will accept no newer facts from that host, transfer nothing to it, and respond to no other remover.
   The promise is written to disk before it is sent. Hosts that are down respond when they return.
3. **Claim.** The remover fetches every fact of the dead host that any respondent holds, so it knows about every
   transfer. It then claims the remaining blocks with a higher **generation**, which overrides any claim by the dead
   host, even one that appears later. Other hosts see the change atomically.

Concurrent events have these results:

- Two hosts remove the same host: The one with the lower peer name continues. The other aborts and reports this.
- The host returns before the takeover completes: Nothing is taken over while it is reachable, and the takeover is
  aborted after ten seconds.
- It returns, but the remover has failed meanwhile: Until the remover returns or is removed, the host gives no addresses
  away, and receives none from the hosts that have responded. It still allocates its own.

In a network with more than 32 hosts, a takeover has no time limit. That is safe, because a fence is stored on disk, and
only the remover can lift it. A host that responded on Monday and is down on Tuesday cannot have accepted anything from
the dead host in between. No step depends on a clock. A remover that can reach at most half of the other hosts still
gives up after 30 seconds, so at most one side of a partition waits without a limit.

While a takeover waits, these events may happen:

- New hosts join: They must respond too. Earlier responses remain valid.
- Another host dies: The operator can add it. A group of dead hosts is removed once every host outside the group has
  responded for all of them, so a host that responded before it died delays nothing.
- A host that was declared dead returns: It keeps its addresses, and the takeover continues for the others. This takes
  ten seconds, or two minutes if the host publishes no new fact.
- The remover restarts: It asks all hosts again, because they may have responded to another remover in the meantime.
- The remover dies: Another host must remove it together with the hosts that it was removing.

A majority of the fences is not enough. Two hosts that are partitioned from 998 others keep working, and one may
transfer addresses to the other. If the donor then dies, none of the 998 knows about the transfer. A majority could
decide safely only if every transfer also required a majority, but then a partitioned host that runs out of addresses
could not start containers. Waiting is cheaper: it only leaves one host's addresses unused for a while.

Source: promises as in Lamport's Paxos; fences as in Hunt et al., ZooKeeper (2010).
"""

from collections.abc import Collection, Iterable
from functools import partial

from core.component import Component
from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import fence_key, read_fence_key, takeover_key
from core.facts.types import FenceRecord, TakeoverRecord, gone, put
from core.ipam.removal.quorum import ballot_of, required_voters
from core.persistence.previous_incarnations import has_recovered
from core.types import PeerName
from crdt.fact import Origin


class TakeoverVotes(Component):
    """The fences that this host has given.

    Every host votes, even if it allocates no addresses. Until the takeover ends, the voter promises:
    - to ignore any grant of addresses that comes after the fence in the target's stream;
    - to grant no addresses to the target;
    - to give no other remover a fence for the target, except as `_may_switch` allows. The first remover can then finish
      only with the grants that are already visible.

    A later grant stays ignored until the remover's own claim to the range arrives, and that claim outranks the grant.
    The target's other facts, such as links and DNS records, remain valid, because the target may be alive after all.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._takeovers = Memo(context.facts, partial(takeovers, context))
        self._agreed = Memo(context.facts, self._find_agreed)

    def facts_changed(self) -> None:
        """Vote on new takeovers, and end the fences of those that are over. O(their targets)."""
        facts, active = self._context.facts, self._takeovers()
        if not (active or facts.fences or facts.has(FenceRecord)):
            return
        if has_recovered(self._context):
            self._lift_fences(active)
            for taker in sorted(active):
                if taker != self._context.me:
                    self._vote(taker, active)
        apply_fences(self._context)

    def _vote(self, taker: PeerName, active: dict[PeerName, TakeoverRecord]) -> None:
        """Give a remover fences against all its targets, or none.

        This host votes only if it computes the same set of voters as the remover. The hosts compare a hash of the set,
        called the ballot. The remover publishes a new ballot whenever the set changes.

        A takeover without a timeout has an attempt number for each target. A fence with that number is written once and
        stays valid for all later ballots, so the voter may be down when the takeover completes. A fence without an
        attempt number is valid for one ballot only. The voter rewrites such
        a fence for each new ballot, and thereby accepts the grants that have arrived in between.
        """
        context, record = self._context, active[taker]
        if context.me in record.targets:
            return
        own_takeover = active.get(context.me)
        if own_takeover is not None and any(target in own_takeover.targets for target in record.targets):
            return
        attempts = attempts_of(record)
        held = {target: context.facts.get(context.me, fence_key(target), FenceRecord) for target in record.targets}
        due = {
            target: fence
            for target, fence in held.items()
            if fence is None or not _counts(fence, taker, record.ballot, attempts.get(target))
        }
        if not due:
            return
        if taker not in self._agreed():
            return
        incarnation = context.facts.incarnation(taker)
        assert incarnation is not None, "its record is in the fact index"
        if any(fence is not None and not _may_switch(fence, taker, active) for fence in due.values()):
            context.mark("fences.split")
            return
        for target, fence in due.items():
            if fence is not None and fence.taker != taker:
                context.mark("fences.switched")
            origins = context.store.incarnations(target)
            seqs = tuple(head.seq for origin in origins if (head := context.store.head(origin)) is not None)
            incarnations = tuple(origin.incarnation for origin in origins)
            new = FenceRecord(taker, incarnation, record.ballot, incarnations, seqs, attempts.get(target, 0))
            context.write(put(fence_key(target), new))

    def _find_agreed(self) -> list[PeerName]:
        """Return the removers that compute the same voters as this host."""
        return [
            taker
            for taker, record in self._takeovers().items()
            if ballot_of(record.nonce, record.targets, required_voters(self._context, record.targets)) == record.ballot
        ]

    def _lift_fences(self, active: dict[PeerName, TakeoverRecord]) -> None:
        """Delete the fences whose takeover has completed or was aborted, or whose remover was itself removed."""
        facts, me = self._context.facts, self._context.me
        absent = self._context.removed_peers()
        for key, fence in tuple(facts.of(me, FenceRecord)):
            taker, target = PeerName(fence.taker), read_fence_key(key)
            record = active.get(taker)
            if record is not None and target in record.targets:
                continue
            # Only the incarnation that started a takeover may end it, or a later one that has adopted its facts.
            incarnation = facts.incarnation(taker) or 0
            is_gone = taker in absent or self._context.is_purged(taker)
            if is_gone or incarnation == fence.incarnation or facts.adopted(taker) >= fence.incarnation:
                self._context.write(gone(key, FenceRecord))


def apply_fences(context: Context) -> None:
    """Update the fact index with the fenced peers, and the positions up to which their streams are valid."""
    own = context.facts.of(context.me, FenceRecord)
    context.facts.fence(
        {read_fence_key(key): dict(zip(fence.incarnations, fence.seqs, strict=False)) for key, fence in own}
    )


def _may_switch(fence: FenceRecord, taker: PeerName, active: dict[PeerName, TakeoverRecord]) -> bool:
    """Return whether a fence may pass from one remover to another, which it may if the second one removes the first.

    If two hosts remove each other, the one with the lower name gets it. Otherwise it would go back and forth forever.
    """
    if fence.taker == taker:
        return True
    if fence.taker not in active[taker].targets:
        return False
    rival = active.get(PeerName(fence.taker))
    return rival is None or taker not in rival.targets or taker < fence.taker


def takeovers(context: Context) -> dict[PeerName, TakeoverRecord]:
    """Return the takeovers in progress, by remover; those of removed peers do not count."""
    absent = context.removed_peers()
    every = context.facts.all(TakeoverRecord)
    return {peer: record for peer, key, record in every if key == takeover_key() and peer not in absent}


def attempts_of(record: TakeoverRecord) -> dict[str, int]:
    """Return the number of the attempt to remove each target; empty if the takeover has a time limit."""
    return {target: attempt for target, attempt in zip(record.targets, record.attempts, strict=False) if attempt > 0}


def fences_for(context: Context, taker: PeerName, record: TakeoverRecord) -> dict[str, dict[PeerName, FenceRecord]]:
    """Return the fences that answer a takeover, by target and by the host that gave them."""
    attempts, targets = attempts_of(record), {fence_key(target): target for target in record.targets}
    by_target: dict[str, dict[PeerName, FenceRecord]] = {target: {} for target in record.targets}
    for peer, key, fence in context.facts.all(FenceRecord):
        if key in targets and _counts(fence, taker, record.ballot, attempts.get(targets[key])):
            by_target[targets[key]][peer] = fence
    return by_target


def unanswered(context: Context, taker: PeerName, record: TakeoverRecord, voters: Iterable[PeerName]) -> list[PeerName]:
    """Return the voters that have not published all fences that a takeover requires."""
    answers = fences_for(context, taker, record).values()
    return [peer for peer in voters if peer != taker and not all(peer in fences for fences in answers)]


def removable(
    context: Context, record: TakeoverRecord, voters: Iterable[PeerName], held: Collection[PeerName] = ()
) -> tuple[str, ...]:
    """Return the largest group of our targets that all other hosts have fenced, and of which we hold what they hold.

    The targets outside of the group are among these hosts. They may have answered before they died. Those in `held`
    may not be removed yet, so they are never in the group.
    """
    fences = fences_for(context, context.me, record)

    def has_answered(peer: PeerName, target: str) -> bool:
        return peer in fences[target] and _is_held(context, PeerName(target), fences[target][peer])

    group = tuple(target for target in record.targets if target not in held)
    others = [peer for peer in (*voters, *held) if peer != context.me]
    while others:
        others = [PeerName(target) for target in group if not all(has_answered(peer, target) for peer in others)]
        group = tuple(target for target in group if target not in others)
    return group


def _counts(fence: FenceRecord, taker: PeerName, ballot: str, attempt: int | None) -> bool:
    return fence.taker == taker and (fence.ballot == ballot or fence.attempt == attempt)


def _is_held(context: Context, target: PeerName, fence: FenceRecord) -> bool:
    """Return whether we hold as much of a target's streams as the host that gave the fence."""
    context.facts.inputs.read(target)
    for incarnation, seq in zip(fence.incarnations, fence.seqs, strict=False):
        head = context.store.head(Origin(target, incarnation))
        is_dropped = incarnation <= context.facts.adopted(target) or context.purged.covers(target, (incarnation, seq))
        if not is_dropped and (head is None or head.seq < seq):
            return False
    return True
