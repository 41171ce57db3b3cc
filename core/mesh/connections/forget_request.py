"""Matches the arguments of `weave forget` with this host's targets, and words the command's response.

An argument selects the targets with the same host and port. It does not select its peer's other targets: after a peer
has moved, repeating `weave forget OLD` must not remove the new address.
"""

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.mesh.connections.sides import Sides
from core.types import PeerName, host_port_of

NOT_SEPARATED = "nobody is separated by this command, because other targets still join these hosts\n"
NO_ROOM = (
    "nobody is separated by this command, because there is no room to store the groups, which may have about 900 "
    "hosts in all; to keep them apart, block the control port between them\n"
)


class ForgetResult(NamedTuple):
    """What `weave forget` has done with its arguments."""

    peers: tuple[PeerName, ...]
    """The connected peers that have ceased to be targets. The command may separate them from this host."""
    notes: str
    """Lines for the operator."""


def as_targets(arguments: Iterable[str], named: Iterable[str], default_port: int) -> tuple[str, ...]:
    """Return the arguments, each replaced with the named targets that spell the same address, if there are any."""
    spellings: dict[tuple[str, int], list[str]] = {}
    for target in named:
        spellings.setdefault(_address(target, default_port), []).append(target)
    matches = (spellings.get(_address(argument, default_port), [argument]) for argument in arguments)
    return tuple(dict.fromkeys(target for match in matches for target in match))


def unmatched_notes(
    forgotten: Mapping[str, PeerName | None], named: Mapping[str, PeerName | None], facts: FactIndex
) -> str:
    """Return a line for each argument that has no effect.

    Both mappings have the peer at each address, if it is known; `named` are the targets before the command.
    """
    remaining: dict[PeerName | None, list[str]] = {}
    for target, peer in named.items():
        if target not in forgotten:
            remaining.setdefault(peer, []).append(target)
    by_name = {name: peer for peer in named.values() if peer for name in _names_of(peer, facts)}
    notes = []
    for argument, peer_at_address in forgotten.items():
        if argument in named:
            continue
        peer = peer_at_address or by_name.get(argument)
        if peer is None:
            notes.append(f"{argument}: no such peer; 'weave status targets' lists the targets\n")
        elif peer in remaining:
            targets = shlex.join(remaining[peer])
            notes.append(f"{argument} remains a target as {targets}; to remove it, run: weave forget {targets}\n")
    return "".join(notes)


def unreachable_note(facts: FactIndex, peer: PeerName) -> str:
    """Return the line for a forgotten member that is down."""
    (name,) = _labels(facts, (peer,))
    return (
        f"{name} is unreachable and remains a member, so this host still tries its last address; "
        f"if it is gone for good, run: weave rmpeer {shlex.quote(name)}\n"
    )


def separation_notes(facts: FactIndex, sides: Sides, targets: Sequence[str]) -> str:
    """Return the lines that report a decision. `targets` are the arguments whose peers are now on another side."""
    if not targets:
        return NOT_SEPARATED
    groups = "".join(f"  {', '.join(_labels(facts, sorted(side)))}\n" for side in sides)
    return (
        f"these groups are now separated, and will not reconnect once their connections close:\n{groups}"
        f"to undo this, run: weave connect {shlex.join(targets)}\n"
    )


def _labels(facts: FactIndex, peers: Iterable[PeerName]) -> list[str]:
    """Return sorted names that commands accept: the nickname if it is unique, and otherwise the peer name."""
    nicknames = {peer: record.nickname for peer, _, record in facts.all(PeerRecord) if record.nickname}
    uses = Counter(nicknames.values())
    return sorted(nicknames[peer] if uses[nicknames.get(peer, "")] == 1 else peer for peer in peers)


def _names_of(peer: PeerName, facts: FactIndex) -> tuple[str, ...]:
    record = facts.get(peer, peer_key(), PeerRecord)
    return (peer,) if record is None else (peer, record.nickname)


def _address(target: str, default_port: int) -> tuple[str, int]:
    try:
        address = host_port_of(target, default_port)
    except ValueError:
        return target, 0
    return address.host.lower(), address.port
