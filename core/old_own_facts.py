"""Converts what earlier releases have left in this host's journal, once, before the replica starts anything else.

It writes today's facts, so nothing else in `core/` needs to know those releases. Facts that cannot be rewritten are
read through `core.facts.old_records`.

    Up to 0.12.0    `weave forget` stored no sides. They follow from the links in the journal: groups that were apart
                    stay apart, and hosts that were connected stay together.
    0.8.0           An invitation did not name its password.
"""

from dataclasses import replace

from core.context import Context
from core.facts.keys import peer_key
from core.facts.types import ForgottenRecord, InvitationRecord, PeerRecord, put
from core.formats.versions import version_numbers
from core.mesh.connections.sides import Pair, Peers, are_apart, union
from core.mesh.connections.stored_sides import StoredSides
from core.mesh.connections.target_groups import forgotten_pairs, retired_peers, target_groups
from core.mesh.routing.topology import read_graphs
from core.types import PeerName

Commands = dict[Pair, ForgottenRecord]
FIRST_WITH_SIDES = (0, 13, 0)


def convert_own_facts(context: Context) -> None:
    """Convert the journal. Call this while it still has the version and the links of the last run."""
    if context.facts.incarnation(context.me) != context.facts.me.incarnation:
        # This host has no facts yet, and takes the separation from its peers.
        return
    _store_sides(context)
    _tag_invitations(context)


def _store_sides(context: Context) -> None:
    """Divide this host's side as the commands have done. Sides that are already out of reach remain."""
    commands = {pair: record for pair, record in forgotten_pairs(context.facts).items() if not record.stores_sides}
    if not commands:
        return
    stored = StoredSides(context)
    connected = read_graphs(context.facts)[1].reachable(context.me) | {context.me}
    # Sides that only hosts without them have held since, as after a downgrade, lack the later commands.
    if stored.exists and any(_stores_sides(context, peer) for peer in sorted(connected)):
        return
    before = stored.get()
    near = union(map(target_groups(context).of, sorted(connected)))
    distant = tuple(side for side in before if side.isdisjoint(near))
    hosts = frozenset(context.facts.peers()) - union(distant)
    apart = _hosts_apart(context, {pair: it for pair, it in commands.items() if not are_apart(pair, before)}, near)
    # A record without sides is stored too, so that no later start converts again.
    if hosts & apart or not stored.exists:
        stored.replace((*distant, hosts - apart, apart - union(distant)))


def _stores_sides(context: Context, peer: PeerName) -> bool:
    record = context.facts.get(peer, peer_key(), PeerRecord)
    return record is None or version_numbers(record.version) >= FIRST_WITH_SIDES


def _hosts_apart(context: Context, commands: Commands, near: Peers) -> Peers:
    """Return the hosts that these commands have cut off from the `near` ones."""
    _, links = read_graphs(context.facts)
    groups, retired = target_groups(context), retired_peers(context)
    far: list[Peers] = []
    for pair, record in commands.items():
        outside = [host for host in pair if host not in near]
        if len(outside) == 1 and retired.isdisjoint(pair):
            far += (frozenset(outside), links.reachable(outside[0]))
            if record.separates:
                far.append(groups.of(outside[0]))
    return union(far) - near


def _tag_invitations(context: Context) -> None:
    """Assume that an invitation without a tag has the oldest password that this host accepts."""
    tags = context.config.invitation_tags
    for key, invitation in context.facts.of(context.me, InvitationRecord) if tags else ():
        if not invitation.password and context.room:
            context.write(put(key, replace(invitation, password=tags[-1])))
