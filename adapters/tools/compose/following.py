"""Applies `core.compose.newest_placement` to a situation, and words the result. It performs no I/O."""

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from adapters.tools.compose import identity
from adapters.tools.compose.project import listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Placement
from core.compose.newest_placement import Newer, Obstacle, PlacementOrder, are_same
from core.containers.description import Declaration
from core.facts.compose_records import ProjectRecord

OUTDATED = (Obstacle.DISCONNECTED, Obstacle.NOT_NAMED, Obstacle.RENAMED)
"""With these, the arguments are not safe to paste."""


@dataclass(frozen=True, slots=True)
class Published:
    """What the hosts have last applied for one project."""

    own: Declaration
    """From this host's file, which its agent may not have read yet."""
    records: Mapping[str, ProjectRecord]
    """By peer name."""


def order_of(published: Published, situation: Situation) -> PlacementOrder:
    """Return the placements with today's nicknames for this host's own."""
    parts = (word.partition("=") for word in published.own.words)
    last_run = [situation.renamed.get(host, host) + sign + services for host, sign, services in parts]
    return PlacementOrder(
        me=situation.me,
        stored=identity.with_nicknames(situation.stored.placement),
        last_run=identity.with_nicknames(last_run),
        serial=published.own.serial,
        records={peer: record for peer, record in published.records.items() if peer != situation.my_peer},
        members={host.peer: host.name for host in situation.hosts},
        connected=[host.peer for host in situation.hosts if host.is_connected],
    )


def followers_of(situation: Situation) -> list[str]:
    """Return the hosts on which a command without arguments finds this host's placement."""
    return [host.name for host in situation.hosts if host.is_connected]


def hosts_with(own: Declaration, published: Published, situation: Situation) -> list[str]:
    """Return the hosts that have applied the same arguments, with the same result, under their present nicknames."""
    return [
        host.name
        for host in situation.hosts
        if (record := published.records.get(host.peer))
        and (record.host, record.placement) == (host.name, own.placement)
        and are_same(record.words, own.words)
    ]


def outages(placement: Placement, situation: Situation) -> Iterator[str]:
    """Yield why a placement would stop a service here that no other host can start."""
    connected = [host.name for host in situation.hosts if host.is_connected]
    for name in situation.applied.here if situation.applied else ():
        if name in placement and not any(host in connected for host in placement[name]):
            yield f"{name} would move to {listed(placement[name])}, which is not connected"


def followed_note(newer: Newer) -> str:
    """Return the note on a placement that this host follows."""
    return f"following the placement that {newer.host} has applied: {shlex.join(newer.words)}"


def unfollowed_note(newer: Newer, why: str) -> str:
    """Return the note on a placement that this host does not follow."""
    words = shlex.join(newer.words)
    text = f"{newer.host} has applied the placement {words}, which this host does not follow, because {why}"
    return text if newer.obstacle in OUTDATED else f"{text}. If it is right, run: weave compose-up {words}"
