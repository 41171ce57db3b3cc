"""Decides, prints and stores which hosts `weave forget` separates, and joins them again.

1. Hosts stay together unless the stored sides (`stored_sides`) part them.
2. Only `weave forget` of a connected target parts hosts, and only if no other targets join the two. Each command
   decides once, and replaces the previous decision: half a recipe looks like a whole one, so a later command must be
   able to reunite hosts that an earlier one has parted. An earlier command that parts nobody never counts again.
3. Sides join when a host gets a target on another side, or if the forgotten host retires while they are connected.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import forgotten_key
from core.facts.membership import has_left
from core.facts.types import ForgottenRecord, put
from core.mesh.connections.forget_request import NO_ROOM, ForgetResult, separation_notes
from core.mesh.connections.sides import (
    Pair,
    Peers,
    Sides,
    are_apart,
    divided,
    joined,
    normalised,
    separated_from,
    union,
)
from core.mesh.connections.stored_sides import StoredSides
from core.mesh.connections.target_groups import forgotten_pairs, retired_peers, target_groups
from core.mesh.routing.topology import reached_through, read_graphs
from core.types import PeerName, RequestId

DECIDE = "mesh/forget"
DECIDE_MS = 2_000
"""A command waits this long for those that run on other hosts at the same moment, whose targets it would still see."""
UNDECIDED_MS = 5 * DECIDE_MS
"""For this long after another command has appeared, its decision may still be under way."""
WAITING_MAX = 64
"""With more waiting commands, the oldest is decided early."""


@dataclass(frozen=True, slots=True)
class Separation:
    """What `weave forget`, on any host, means for this one."""

    forgotten: Peers = frozenset()
    """The reachable peers that this host has forgotten, or that have forgotten it."""
    separated: Peers = frozenset()
    """The peers on the other sides."""


@dataclass(frozen=True, slots=True)
class _Command:
    """A `weave forget` that waits for its decision."""

    request: RequestId
    pairs: tuple[Pair, ...]
    """Its host, with each connected target that it has removed."""
    notes: str
    connected: Peers
    """The hosts that were reachable when it began."""
    due_ms: int


class OperatorSplits:
    """The separation in force, and the commands that may change it."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._stored = StoredSides(context)
        self._waiting: deque[_Command] = deque()
        self._commands = Memo(context.facts, lambda: forgotten_pairs(context.facts))
        self._undecided_until_ms: dict[Pair, int] | None = None
        """For each command, until when it counts without being in force; None until this host is in sync."""
        self._separation = Memo(context.facts, self._find_separation)
        self._for_retired = Memo(context.facts, self._commands_for_retired_peers)
        self._joined = Memo(context.facts, self._joined_sides)

    def separation(self, neighbours: tuple[PeerName, ...], *, is_starting: bool) -> Separation:
        """Return whom this host must not dial. O(1) if nothing was ever forgotten.

        `neighbours` are the peers with a session. While it `is_starting`, this host cannot tell who has a relay.
        """
        return self._separation(self._stored.get(), self._context.network.reached, neighbours, is_starting=is_starting)

    def forgotten(self, request: RequestId, result: ForgetResult) -> None:
        """Respond to `weave forget`, at once if it has removed no connected target."""
        if result.peers:
            self._decide_later(request, [(self._context.me, peer) for peer in result.peers], result.notes)
        else:
            self._context.answer(request, result.notes)

    def timer(self) -> None:
        """Decide the commands that have waited long enough."""
        while self._waiting and self._waiting[0].due_ms <= self._context.at.mono_ms:
            self._decide(self._waiting.popleft())
        self._set_timer()

    def update(self, named_peers: Callable[[], list[PeerName]]) -> None:
        """Join the sides that belong together, given the peers at this host's targets. This host must be in sync."""
        context = self._context
        self._note_new_commands()
        is_in_use = self._stored.exists or context.facts.has(ForgottenRecord)
        if not is_in_use or has_left(context.facts, context.me):
            return
        self._stored.restore_if_lost()
        ended = self._for_retired()
        for (_, peer), record in ended.items():
            context.write(put(forgotten_key(peer), replace(record, separates=False)))
        if sides := self._stored.get():
            after = self._joined(sides, context.network.reached, tuple(ended), named_peers())
            if after != sides:
                self._stored.replace(after)

    def _find_separation(
        self, sides: Sides, reached: Peers, neighbours: tuple[PeerName, ...], *, is_starting: bool
    ) -> Separation:
        """A former target may be this host's only link, so holding that link is no reason not to dial it."""
        facts, me = self._context.facts, self._context.me
        commands = {pair: record for pair, record in forgotten_pairs(facts).items() if me in pair}
        forgotten = union(map(frozenset, commands))
        if commands and not is_starting:
            relayed = reached_through(read_graphs(facts)[1], me, neighbours)
            forgotten = union(
                (relayed if it.separates else reached).intersection(pair) for pair, it in commands.items()
            )
        return Separation(forgotten - {me}, separated_from(me, sides, reached))

    # Parting.

    def _note_new_commands(self) -> None:
        """Record when each command appears. Those that exist when this host gets in sync are old."""
        known = self._undecided_until_ms
        if known is None:
            self._undecided_until_ms = dict.fromkeys(self._commands(), 0)
        else:
            until_ms = self._context.at.mono_ms + UNDECIDED_MS
            self._undecided_until_ms = {pair: known.get(pair, until_ms) for pair in self._commands()}

    def _is_undecided(self, pair: Pair) -> bool:
        return self._context.at.mono_ms < (self._undecided_until_ms or {}).get(pair, 0)

    def _decide_later(self, request: RequestId, pairs: Iterable[Pair], notes: str = "") -> None:
        context = self._context
        if len(self._waiting) >= WAITING_MAX:
            self._decide(self._waiting.popleft())
        connected = context.network.reached | {context.me}
        self._waiting.append(_Command(request, tuple(pairs), notes, connected, context.at.mono_ms + DECIDE_MS))
        self._set_timer()

    def _set_timer(self) -> None:
        if self._waiting:
            self._context.timer(DECIDE, self._waiting[0].due_ms - self._context.at.mono_ms)

    def _decide(self, command: _Command) -> None:
        """Store the sides that a command causes, and print them."""
        context = self._context
        sides = self._sides_after(command)
        if sides != self._stored.get() and not self._stored.replace(sides):
            context.answer(command.request, command.notes + NO_ROOM)
            return
        records = forgotten_pairs(context.facts)
        parting = [records[pair].target for pair in command.pairs if pair in records and are_apart(pair, sides)]
        context.answer(command.request, command.notes + separation_notes(context.facts, sides, parting))

    def _sides_after(self, command: _Command) -> Sides:
        """Divide the connected hosts again if the command parts any. Sides that are already out of reach remain."""
        context, before = self._context, self._stored.get()
        distant = tuple(side for side in before if side.isdisjoint(command.connected))
        hosts = frozenset(context.facts.peers()) - union(distant) - retired_peers(context)
        groups = target_groups(context)
        counted = (
            pair
            for pair, record in self._commands().items()
            if record.separates and (pair in command.pairs or are_apart(pair, before) or self._is_undecided(pair))
        )
        cuts = [(host, peer) for host, peer in counted if {host, peer} <= hosts and peer not in groups.of(host)]
        if not any(pair in cuts for pair in command.pairs):
            return before
        return normalised((*distant, *divided(hosts, groups, cuts)))

    # Joining.

    def _commands_for_retired_peers(self) -> dict[Pair, ForgottenRecord]:
        """Return this host's commands whose peer has since retired: such a command has only prepared that."""
        context = self._context
        own = {
            pair: it for pair, it in forgotten_pairs(context.facts).items() if pair[0] == context.me and it.separates
        }
        retired = retired_peers(context) if own else frozenset()
        return {pair: record for pair, record in own.items() if pair[1] in retired}

    def _joined_sides(self, sides: Sides, reached: Peers, ended: tuple[Pair, ...], targets: list[PeerName]) -> Sides:
        """Return the sides after joining those that belong together. `ended` are the commands for retired peers."""
        context, me, retired = self._context, self._context.me, retired_peers(self._context)
        reached_sides = [side for side in sides if not side.isdisjoint(reached)]
        pairs = list(filter(union(reached_sides).issuperset, ended))
        pairs += ((me, peer) for peer in targets if peer not in retired and not context.is_purged(peer))
        if me not in union(sides) and len(reached_sides) == 1:
            pairs += ((min(reached_sides[0]), peer) for peer in sorted(reached | {me}))
        return joined(sides, pairs)
