"""Converts the `weave forget` of versions up to 0.12.0, which store no sides. It can go with their support.

The commands from before an upgrade are converted once, from the links in the journal: groups that were apart stay
apart, and hosts that were connected stay together. A command that an older neighbour runs later is decided like this
host's own.
"""

from __future__ import annotations

from core.context import Context
from core.facts.derived import Memo
from core.facts.keys import forgotten_key
from core.facts.types import ForgottenRecord, gone
from core.mesh.connections.sides import Pair, Peers, are_apart, union
from core.mesh.connections.stored_sides import StoredSides
from core.mesh.connections.target_groups import forgotten_pairs, retired_peers, target_groups
from core.mesh.routing.topology import read_graphs

Commands = dict[Pair, ForgottenRecord]


class EarlierSplits:
    """Reads each such command once."""

    def __init__(self, context: Context, stored: StoredSides) -> None:
        self._context = context
        self._stored = stored
        self._commands = Memo(context.facts, self._read_commands)
        self._seen: Commands = {}
        self._reached: Peers = frozenset()
        """The hosts that were reachable at the last update."""

    def update(self) -> list[Pair]:
        """Convert past commands. Return those that a connected host has just run, and that need a decision."""
        context = self._context
        commands, seen, reached = self._commands(), self._seen, self._reached
        self._seen, self._reached = commands, context.network.reached
        if commands == seen:
            return []
        new = {pair: record for pair, record in commands.items() if seen.get(pair) != record}
        past = {pair: record for pair, record in new.items() if pair[0] == context.me or pair[0] not in reached}
        if new and not self._stored.exists:
            # A record without sides is stored too, so that no later start converts again.
            apart = self._hosts_apart(past)
            self._stored.replace((apart, frozenset(context.facts.peers()) - apart))
        self._withdraw_unfinished(past)
        return [pair for pair, record in new.items() if pair not in past and record.separates]

    def _read_commands(self) -> Commands:
        return {
            pair: record for pair, record in forgotten_pairs(self._context.facts).items() if not record.stores_sides
        }

    def _hosts_apart(self, commands: Commands) -> Peers:
        """Return the hosts that these commands have cut off. After a start, the links are those of the last run."""
        context = self._context
        _, links = read_graphs(context.facts)
        groups, retired = target_groups(context), retired_peers(context)
        near = union(map(groups.of, sorted(links.reachable(context.me) | {context.me})))
        far: list[Peers] = []
        for pair, record in commands.items():
            outside = [host for host in pair if host not in near]
            if len(outside) == 1 and retired.isdisjoint(pair):
                far += (frozenset(outside), links.reachable(outside[0]))
                if record.separates:
                    far.append(groups.of(outside[0]))
        return union(far) - near

    def _withdraw_unfinished(self, commands: Commands) -> None:
        """Delete this host's commands that have separated nobody, because older hosts would still act on them."""
        for (writer, peer), record in commands.items():
            if writer == self._context.me and record.separates and not are_apart((writer, peer), self._stored.get()):
                self._context.write(gone(forgotten_key(peer), ForgottenRecord))
