"""Matches the arguments of `weave forget` with this host's targets, and reports those that remove nothing.

An argument selects the targets with the same host and port. It does not select its peer's other targets: after a peer
has moved, repeating `weave forget OLD` must not remove the new address.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping

from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.types import PeerName, host_port_of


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


def _names_of(peer: PeerName, facts: FactIndex) -> tuple[str, ...]:
    record = facts.get(peer, peer_key(), PeerRecord)
    return (peer,) if record is None else (peer, record.nickname)


def _address(target: str, default_port: int) -> tuple[str, int]:
    try:
        address = host_port_of(target, default_port)
    except ValueError:
        return target, 0
    return address.host.lower(), address.port
