"""Takes over the address ranges of dead hosts (`weave rmpeer`), once every host that may own addresses has agreed.

A dead host may have granted part of its ranges to another host just before it died. Taking that part too would allocate
its addresses twice. So the host that runs the command (the remover) proceeds in three steps:
1. It asks the other hosts (the voters) to accept no more ranges from the dead hosts (the targets).
2. It waits for every vote, and until it has every record of the targets that any voter has received.
3. It records itself as the owner of the ranges that the targets had not granted to other hosts.

`core.ipam.removal.takeover_votes` is the voters' side. Weave Net's `rmpeer` relies on a single peer's view, and is
documented as unsafe.
"""

import shlex
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from core.config import WEAVE_NET
from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import node_key, takeover_key
from core.facts.membership import Membership, has_left, membership_of
from core.facts.removed_peers import Position, position, retire
from core.facts.types import NodeRecord, TakeoverRecord, gone, put
from core.ipam.address_range import amount
from core.ipam.removal.quorum import TARGETS_MAX, ballot_of, required_voters, waits_indefinitely
from core.ipam.removal.takeover_votes import attempts_of, removable, takeovers, unanswered
from core.ipam.removal.unreachable_peers import removal_caveat
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.ring import Ring
from core.log_level import LogLevel
from core.mesh.ephemeral_peers import is_ephemeral
from core.ordered_set import OrderedSet
from core.types import CLUSTER, PeerName, RequestId
from core.wording.peer_names import PeerLabels

IN_PROGRESS = "another removal is in progress on this host: 'weave status ipam' shows what it is waiting for"
TIMER = "ipam/takeover"
ANSWER_MS = 30_000
"""The request must cross the mesh and be written to every disk, and the answers must come back."""
TARGET_RETURNED_TIMER = "ipam/takeover/back"
BACK_MS = 10_000
"""How long a target must be reachable to count as alive. When a host that was cut off is back, its old facts may show
links to dead peers for a moment, until it has published that they are gone."""
SILENT_BACK_MS = 120_000
"""The same in a takeover without a time limit, for a target that has written nothing since it was named. The hosts that
are waited for hold their old links to dead peers for a minute after they start."""
FORCE_MS = 600_000
"""How long a forced takeover waits for hosts that may only be temporarily partitioned."""
WAITING_MAX = 64
"""Removals that may wait for the one that is in progress."""
REMOVAL_SIZE = 4096
"""Bytes of our stream that must be free for each ephemeral target; it takes a tenth of that as a rule."""
NONCE_BITS = 62
NO_RESPONSE = (Membership.LEFT, Membership.REVOKED)
"""The voters that the operator cannot bring back by starting them."""

RemovalAdvice = Callable[[PeerName | None], str]
"""Returns a further line for the operator about a removed peer, or with None about an unknown name. It may be empty."""


class Takeover:
    """The takeover that this host runs, if any.

    `remove` starts a takeover by publishing a `TakeoverRecord`, `step` advances it whenever facts have changed, and
    timers end it. `quorum` determines the voters.

    Rules for every takeover:
    - If a target turns out to be alive, its removal is aborted without changes.
    - A host runs one takeover at a time. Further requests are queued while a client is waiting for the current one.
    - If two removers have the same target, the remover with the lower peer name continues and the other aborts.

    A takeover without a timeout (`TakeoverRecord.attempts`) waits until each voter has responded once. Meanwhile:
    - Other hosts start no takeover.
    - A voter that dies can be added as a target. An ephemeral host that was added only because it cannot vote is not
      removed until its own timeout expires.
    - A target leaves the list once it is removed or comes back.
    - A remover that restarts requests all votes (fences) again, because they may have passed to another remover.

    Limitation: a host is not asked to vote if no voter knows it, or if the voters consider it dead after an earlier
    removal. Addresses that a target granted to such a host may be allocated twice, and are then reported as a conflict.
    """

    def __init__(self, context: Context, space: Space, ring: Ring, advice: RemovalAdvice) -> None:
        self._context = context
        self._advice = advice
        self._space = space
        self._ring = ring
        self._labels = PeerLabels(context)
        self._request: RequestId | None = None
        self._names: dict[str, str] = {}
        """The targets that the waiting client has named, and how it called them."""
        self._results: dict[str, str] = {}
        """A line of its answer for each of them that has been removed."""
        self._nodes: dict[str, str] = {}
        """What the targets were in their Kubernetes clusters when they were named."""
        self._positions: dict[str, Position] = {}
        """How far their facts were known then."""
        self._back_since_ms: dict[str, int] = {}
        """The targets that are reachable, and since when, on the monotonic clock."""
        self._count_votes = Memo(context.facts, self._find_removable)
        self._waiting: dict[RequestId, tuple[tuple[str, ...], bool]] = {}
        """Names, and whether it is forced, of each removal that waits for its turn."""
        self._automatic_targets: OrderedSet[PeerName] = OrderedSet()
        """The ephemeral targets that the operator did not name."""
        self._due: Mapping[PeerName, Position] = {}
        """The ephemeral peers whose timeout is over, with how far their facts were known all that time."""
        self._is_resumed = False
        self._is_late = False

    def remove(self, request: RequestId, names: tuple[str, ...], *, force: bool) -> None:
        """Start to take over all addresses of these peers, or refuse and change nothing.

        If a voter does not respond, the outcome depends on the kind of takeover:
        - By default, the takeover is aborted after `ANSWER_MS`. An operator's is refused at once if the voter was
          revoked, because that can never respond.
        - With `force`, it completes after `FORCE_MS` without the missing voters. The operator accepts the risk that
          addresses which a target granted to a missing voter are allocated twice.
        - Without `force` in a large network (`waits_indefinitely`), it has no timeout. Neither has `remove_ephemeral`,
          in a network of any size.
        """
        peers = resolve_targets(self._context, names, self._ring.view().shares(), self._advice)
        if isinstance(peers, str):
            self._context.refuse(request, peers)
            return
        self._resume()
        record = self._record()
        if record is not None and self._request is not None and len(self._waiting) < WAITING_MAX:
            self._waiting[request] = names, force
            return
        obstacle = self._conflict_reason(record, peers, force=force)
        if not obstacle and not force and request != CLUSTER:
            obstacle = self._revoked_voters_reason(record, peers)
        if obstacle:
            self._context.refuse(request, obstacle)
            return
        self._request, self._names, self._results, self._is_late = request, peers, {}, False
        self._automatic_targets = OrderedSet(peer for peer in self._automatic_targets if peer not in peers)
        earlier = {} if record is None else attempts_of(record)
        self._snapshot_targets(peers)
        targets = tuple(sorted({**earlier, **peers}))
        waits = not force and (record is not None or waits_indefinitely(self._context, targets))
        attempts = tuple(earlier.get(target) or self._new_attempt() for target in targets) if waits else ()
        since_ms = record.since_ms if record is not None and waits else self._context.at.wall_ms
        self._publish(TakeoverRecord(targets, 0, "", force, since_ms, attempts))
        self._context.timer(TIMER, ANSWER_MS)
        self.step()

    def remove_ephemeral(self, lost: Collection[PeerName], due: Mapping[PeerName, Position]) -> None:
        """Remove the `due` ones of the `lost` ephemeral peers, and stop removing all that are not lost any more."""
        self._resume()
        self._due = due
        self.spare([peer for peer in self._automatic_targets if peer not in lost], "is no longer known to be down")
        context, record = self._context, self._record()
        others = [taker for taker in takeovers(context) if taker != context.me and taker not in lost]
        if not due or others or (record is not None and not record.attempts):
            return
        attempts = {} if record is None else attempts_of(record)
        missing = lost if record is None else self.waits_for()
        new = [peer for peer in lost if peer not in attempts and (peer in due or peer in missing)]
        if new := new[: max(0, min(TARGETS_MAX, context.room // REMOVAL_SIZE) - len(attempts))]:
            self._snapshot_targets(new)
            self._automatic_targets.add_all(new)
            attempts = {peer: attempts.get(peer) or self._new_attempt() for peer in sorted((*attempts, *new))}
            since_ms = context.at.wall_ms if record is None else record.since_ms
            self._publish(TakeoverRecord(tuple(attempts), 0, "", False, since_ms, tuple(attempts.values())))
        self.step()

    def cancel(self, request: RequestId) -> None:
        """Abort a removal whose client has disconnected. A forced removal continues in the background."""
        self._waiting.pop(request, None)
        record = self._record()
        if request == self._request:
            self._request = None
            if record is not None and not record.force:
                self._withdraw(record, self._names, "")

    def spare(self, peers: Iterable[str], why: str) -> None:
        """Drop these targets from a takeover that has no timeout."""
        record = self._record()
        if record is not None and record.attempts and (spared := [peer for peer in peers if peer in record.targets]):
            self._withdraw(record, spared, f"{self._display_names(spared)} {why}: nothing was removed")

    def abort(self, why: str) -> None:
        """End all removals, because this host cannot finish them. Its voters and targets would wait forever."""
        while self._waiting:
            self._context.refuse(self._waiting.popitem()[0], why)
        if (record := self._record()) is not None:
            self._withdraw(record, record.targets, why)

    def step(self) -> None:
        """Continue as far as the facts allow. Cheap when there is no takeover."""
        self._resume()
        self._start_queued()
        record = self._record()
        if record is None:
            return
        problem = self._abort_reason(record)
        renewed = [target for target in record.targets if self._node_of(target) != self._nodes[target]]
        if problem:
            self._withdraw(record, record.targets, problem)
        elif renewed and not record.force:
            # The target is alive, although it may not be known to be reachable yet.
            self._context.mark("takeover.node-came-back")
            why = f"{self._display_names(renewed)} has registered as a new node: nothing was removed"
            self._withdraw(record, renewed, why)
        elif not self._target_seems_alive(record):
            group = self._count_votes(record, self._held())
            if group is None:
                self._context.mark("takeover.voters-changed")
                self._publish(record)
            elif group:
                self._complete(record, group, ())

    def timer(self) -> None:
        """Abort, continue in the background, or complete a forced takeover without the missing hosts."""
        record = self._record()
        if record is None:
            return
        missing, back = self.waits_for(), self._reachable_targets(record)
        if record.attempts:
            self._answer_early(
                missing,
                "and the removal continues in the background: 'weave status ipam' shows which hosts are missing. If "
                "any of them are gone for good, remove them with 'weave rmpeer' on this "
                f"host{removal_caveat(self._context, missing)}",
            )
        elif back and (self._is_late or not record.force):
            self._withdraw(record, back, f"{self._display_names(back)} has come back: nothing was removed")
        elif not record.force:
            self._context.mark("takeover.gave-up")
            self._withdraw(record, record.targets, self._unanswered(record, missing))
        elif self._is_late:
            self._context.mark("takeover.forced")
            self._complete(record, record.targets, missing)
        else:
            self._is_late = True
            self._context.timer(TIMER, FORCE_MS - ANSWER_MS)
            minutes = (FORCE_MS - ANSWER_MS) // 60_000
            self._answer_early(missing, f"or in {minutes} minutes regardless, at the risk of duplicate addresses")

    def target_returned_timer(self) -> None:
        """End the removal of targets that have stayed reachable."""
        record = self._record()
        if record is None or not self._target_seems_alive(record):
            return
        self._context.timer(TARGET_RETURNED_TIMER, BACK_MS)
        back = [
            target
            for target, since_ms in self._back_since_ms.items()
            if not record.attempts
            or position(self._context, PeerName(target)) != self._positions[target]
            or self._context.at.mono_ms - since_ms >= SILENT_BACK_MS
        ]
        if back:
            self._context.mark("takeover.target-came-back")
            self._withdraw(record, back, f"{self._display_names(back)} has come back: nothing was removed")

    def waits_for(self) -> tuple[PeerName, ...]:
        """Return the hosts that have not answered yet."""
        context, record = self._context, self._record()
        if record is None:
            return ()
        return tuple(unanswered(context, context.me, record, required_voters(context, record.targets)))

    # Internal.

    def _start_queued(self) -> None:
        """Start the next queued removal if none is in progress. Reject queued ones if the wait could take minutes."""
        while self._waiting and (self._record() is None or self._request is None):
            request = next(iter(self._waiting))
            names, force = self._waiting.pop(request)
            self.remove(request, names, force=force)

    def _record(self) -> TakeoverRecord | None:
        return self._context.facts.get(self._context.me, takeover_key(), TakeoverRecord)

    def _conflict_reason(self, record: TakeoverRecord | None, peers: dict[str, str], *, force: bool) -> str:
        """Return why a removal cannot begin beside the takeovers that are in progress; empty if it can."""
        if record is None:
            for taker, other in sorted(takeovers(self._context).items()):
                if other.attempts and taker not in peers:
                    return self._referral(taker, other, shlex.join(peers.values()))
            return ""
        others = [target for target in record.targets if target not in peers]
        if self._request is not None or not record.attempts or len(others) + len(peers) > TARGETS_MAX:
            return IN_PROGRESS
        if force and others:
            return (
                f"this host is also removing {self._labels.listed(others)}, and --force must name all of them: 'weave "
                f"rmpeer --force {shlex.join(peers.values())} {self._labels.typed(others)}'"
            )
        return ""

    def _revoked_voters_reason(self, record: TakeoverRecord | None, peers: dict[str, str]) -> str:
        """Return why a removal would wait in vain for revoked hosts; empty if it needs the vote of none."""
        context = self._context
        voters = required_voters(context, (*peers, *(() if record is None else record.targets)))
        revoked = [peer for peer in voters if membership_of(context, peer) is Membership.REVOKED]
        if not revoked or WEAVE_NET in peers:
            return ""
        return (
            f"{' '.join(peers.values())} cannot be removed safely without {self._labels.listed(revoked)}: a revoked "
            "host may have received addresses from it, but can no longer respond; nothing was changed. Remove all at "
            f"once: 'weave rmpeer {shlex.join(peers.values())} {self._labels.typed(revoked)}'"
        )

    def _referral(self, taker: PeerName, other: TakeoverRecord, names: str) -> str:
        host = self._labels.of(taker)
        return (
            f"{host} is already removing {self._labels.listed(other.targets)} and is waiting for unreachable hosts: "
            f"run 'weave rmpeer {names}' on {host}; or, if {host} is also gone, run it here and name that host and "
            "its targets as well"
        )

    def _publish(self, record: TakeoverRecord) -> None:
        """Publish a takeover with a new ballot."""
        nonce = self._context.entropy.getrandbits(NONCE_BITS)
        ballot = ballot_of(nonce, record.targets, required_voters(self._context, record.targets))
        self._context.write(put(takeover_key(), replace(record, nonce=nonce, ballot=ballot)))

    def _snapshot_targets(self, targets: Iterable[str]) -> None:
        """Record the current state of new targets, to detect later that they are alive."""
        for target in targets:
            self._nodes[target] = self._node_of(target)
            self._positions[target] = position(self._context, PeerName(target))

    def _new_attempt(self) -> int:
        return self._context.entropy.getrandbits(NONCE_BITS) + 1

    def _resume(self) -> None:
        """Continue or end a takeover that was started before the agent restarted."""
        record = None if self._is_resumed else self._record()
        self._is_resumed = True
        if record is None:
            return
        self._snapshot_targets(record.targets)
        if record.force:
            self._is_late = True
            self._context.timer(TIMER, FORCE_MS)
        elif record.attempts:
            self._publish(replace(record, attempts=tuple(self._new_attempt() for _ in record.targets)))
            # `cluster_nodes` names those again that are still deleted.
            self.spare(
                (peer for peer, node in self._nodes.items() if node), "may have rejoined the cluster since the restart"
            )
            # Their timeouts begin again.
            ephemeral = [target for target in record.targets if is_ephemeral(self._context.facts, target)]
            self.spare(ephemeral, "may have been reachable during the restart")
        else:
            self._context.mark("takeover.nobody-waits")
            self._withdraw(record, record.targets, "")

    def _abort_reason(self, record: TakeoverRecord) -> str:
        """Return why a takeover must be aborted, or an empty string."""
        for taker, other in sorted(takeovers(self._context).items()):
            if taker < self._context.me and taker not in record.targets:
                if record.attempts and other.attempts:
                    # Each would wait forever for the targets of the other.
                    return self._referral(taker, other, self._typed(record.targets))
                shared = [target for target in record.targets if target in other.targets]
                if shared:
                    self._context.mark("takeover.yielded")
                    names = self._display_names(shared, ", ")
                    return (
                        f"{self._labels.of(taker)} is already removing {names}: 'weave status ipam' shows the progress"
                    )
        return ""

    def _reachable_targets(self, record: TakeoverRecord) -> list[str]:
        """Return the targets that are reachable."""
        return [target for target in record.targets if self._context.network.reachable(PeerName(target))]

    def _held(self) -> list[PeerName]:
        """Return the ephemeral targets whose timeout is not over."""
        return [peer for peer in self._automatic_targets if self._due.get(peer) != position(self._context, peer)]

    def _display_names(self, targets: Iterable[str], glue: str = " ") -> str:
        return glue.join(self._names.get(target) or self._labels.of(target) for target in targets)

    def _typed(self, targets: Iterable[str]) -> str:
        return shlex.join(self._display_names((target,)) for target in targets)

    def _node_of(self, target: str) -> str:
        """Return a peer's Kubernetes node UID; empty if it has none."""
        record = self._context.facts.get(PeerName(target), node_key(), NodeRecord)
        return "" if record is None else record.uid

    def _target_seems_alive(self, record: TakeoverRecord) -> bool:
        """Return whether a target seems to be alive, and start the timer that will settle it."""
        before, now_ms = self._back_since_ms, self._context.at.mono_ms
        self._back_since_ms = {target: before.get(target, now_ms) for target in self._reachable_targets(record)}
        if bool(before) != bool(self._back_since_ms):
            self._context.timer(TARGET_RETURNED_TIMER, None if before else BACK_MS)
        return bool(self._back_since_ms)

    def _find_removable(self, record: TakeoverRecord, held: list[PeerName]) -> tuple[str, ...] | None:
        """Return the targets that the votes allow to remove; None if the voters are no longer those of the ballot."""
        voters = required_voters(self._context, record.targets)
        if ballot_of(record.nonce, record.targets, voters) != record.ballot:
            return None
        return removable(self._context, record, voters, held)

    def _complete(self, record: TakeoverRecord, group: tuple[str, ...], missing: tuple[PeerName, ...]) -> None:
        """Take over all addresses of a group of targets, in one commit, so that others see all of it or nothing.

        The new claims have the next generation (see `ring`), so they outrank anything that a target can write. A
        removed peer that comes back learns of the takeover and stops allocating. Addresses that its containers still
        use are not allocated again; see `leases.RemoteLeases`.
        """
        context = self._context
        for peer in map(PeerName, group):
            line = f"{amount(self._space.take_over(peer))} IPs taken over from {self._display_names((peer,))}"
            context.write(retire(context, peer, missing))
            context.mark("takeover.peer-removed")
            if self._request is not None and peer in self._names:
                self._results[peer] = line
            else:
                context.log(LogLevel.INFO, line)
        self._drop_targets(record, group)
        if self._request is not None and len(self._results) == len(self._names):
            advice = filter(None, (self._advice(PeerName(peer)) for peer in self._names))
            context.answer(self._request, "\n".join((*(self._results[peer] for peer in self._names), *advice)))
            self._request = None

    def _withdraw(self, record: TakeoverRecord, targets: Collection[str], why: str) -> None:
        """End the removal of some targets with nothing changed. A command that is still waiting fails as a whole."""
        if self._request is not None and any(target in self._names for target in targets):
            self._context.refuse(self._request, "\n".join((*self._results.values(), why)))
            self._request, targets = None, (*targets, *self._names)
        elif why:
            self._context.log(LogLevel.WARNING, f"peer removal aborted: {why}")
        self._drop_targets(record, targets)

    def _drop_targets(self, record: TakeoverRecord, targets: Collection[str]) -> None:
        """End the takeover, unless it has other targets and no time limit."""
        rest = {target: attempt for target, attempt in attempts_of(record).items() if target not in targets}
        self._automatic_targets = OrderedSet(peer for peer in self._automatic_targets if peer in rest)
        if rest:
            self._publish(replace(record, targets=tuple(rest), attempts=tuple(rest.values())))
            return
        self._context.write(gone(takeover_key(), TakeoverRecord))
        self._context.timer(TIMER, None)
        self._nodes, self._positions = {}, {}
        if self._back_since_ms:
            self._back_since_ms = {}
            self._context.timer(TARGET_RETURNED_TIMER, None)

    def _unanswered(self, record: TakeoverRecord, missing: tuple[PeerName, ...]) -> str:
        names = self._display_names(record.targets)
        if not missing:
            return f"{names} cannot be removed yet: some of its address transfers have not reached this host; try again"
        left = [peer for peer in missing if membership_of(self._context, peer) in NO_RESPONSE]
        silent = [peer for peer in missing if peer not in left]
        if WEAVE_NET in record.targets:
            return self._unanswered_in_migration(silent, left)
        remove_all = f"'weave rmpeer {self._typed(record.targets)} {self._labels.typed(missing)}'"
        if not silent:
            return (
                f"{names} cannot be removed on its own: {self._still_voting(left)}; nothing was changed. Unless "
                f"weavenet was launched there again, remove all at once: {remove_all}"
            )
        departures = f". In addition, {self._still_voting(left)}; that command removes such hosts too" if left else ""
        return (
            f"{names} cannot be removed safely: {self._labels.listed(silent)} may have received addresses from it "
            f"and did not answer within {ANSWER_MS // 1000} seconds; nothing was changed. Start those hosts and try "
            f"again; or, if they are also gone, remove all at once: {remove_all}; or add --force, at the risk of "
            f"duplicate addresses{removal_caveat(self._context, silent)}{departures}"
        )

    def _unanswered_in_migration(self, silent: list[PeerName], left: list[PeerName]) -> str:
        command = "kubectl delete node" if self._context.config.is_node else "weave import --finish --dead"
        if not silent:
            return (
                f"the migration cannot be finished: {self._still_voting(left)}; nothing was changed. Unless weavenet "
                f"was launched there again, run '{command} {self._labels.typed(left)}'"
            )
        return (
            f"the migration cannot be finished: {self._labels.listed(silent)} did not answer within "
            f"{ANSWER_MS // 1000} seconds; nothing was changed. Start those hosts and try again; or, if they are "
            f"gone for good, wait a minute and run '{command} {self._labels.typed((*silent, *left))}'"
        )

    def _still_voting(self, left: list[PeerName]) -> str:
        """Explain why the votes of hosts that are no longer members are needed."""
        revoked = [peer for peer in left if membership_of(self._context, peer) is Membership.REVOKED]
        reasons = []
        if reset := [peer for peer in left if peer not in revoked]:
            reasons.append(
                f"{self._labels.listed(reset)} {'has' if len(reset) == 1 else 'have'} left with 'weave reset', but "
                "such a host must respond for about a day afterwards, because it may have rejoined unnoticed"
            )
        if revoked:
            reasons.append(
                f"{self._labels.listed(revoked)} {'was' if len(revoked) == 1 else 'were'} revoked and can no longer "
                "respond, but may have received addresses before"
            )
        return "; ".join(reasons)

    def _answer_early(self, missing: tuple[PeerName, ...], explanation: str) -> None:
        """Respond to the client now, because the takeover continues in the background."""
        if self._request is None:
            return
        absent = self._labels.listed(missing) or "every host"
        lines = [
            self._results.get(peer, f"IPs of {name} will be taken over when {absent} has answered, {explanation}")
            for peer, name in sorted(self._names.items())
        ]
        lines += filter(None, (self._advice(PeerName(peer)) for peer in sorted(self._names)))
        self._context.answer(self._request, "\n".join(lines))
        self._request = None
        self._start_queued()


def resolve_targets(
    context: Context, names: Iterable[str], owners: Collection[PeerName], advice: RemovalAdvice
) -> dict[str, str] | str:
    """Return the peers with these names or nicknames, and how each was named; or why one cannot be removed."""
    labels, known = PeerLabels(context), {*context.facts.peers(), *owners}
    peers: dict[str, str] = {}
    for name in names:
        matches = [PeerName(name)] if name in known else labels.named(name)
        if not matches:
            text = f"unknown peer {name}: 'weave status peers' and 'weave status ipam' list the known peers"
            return "\n".join(filter(None, (text, advice(None))))
        if len(matches) > 1:
            return f"{len(matches)} peers have the nickname {name} ({', '.join(matches)}): use the peer name instead"
        if matches[0] == context.me:
            typed = shlex.quote(name)
            return f"{name} is this host: run 'weave reset' to remove it, or 'weave rmpeer {typed}' on another host"
        if context.network.reachable(matches[0]) and has_left(context.facts, matches[0]):
            return f"{name} has left with 'weave reset', but its links have not timed out: try again in a minute"
        if context.network.reachable(matches[0]):
            why = "two owners would allocate the same addresses"
            return f"{name} is connected, or was a minute ago: stop it first and wait, because {why}"
        peers[matches[0]] = name
    return peers
