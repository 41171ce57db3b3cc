"""Finds what revoked hosts have changed since their revocation, for an alarm.

Such changes reach the network through a member that has not heard of the revocation, and they count like any others.
A cut-off would be no protection: a revoked host could then void the policies of other hosts by revoking them.

`weave revoke` records the position of the host's stream, and `weave revoke --acknowledge` a later one. Both are entries
of the access list, which every version keeps, saves outside its journal and inherits.
"""

from collections.abc import Iterator

from core.context import Context
from core.facts.keys import POLICY_PREFIX, access_key, read_access_key
from core.facts.removed_peers import Position, position
from core.facts.types import AccessRecord, AdmissionRecord, Body, PolicyRecord, ServiceRecord, parse
from core.formats.numbers import whole_number
from core.membership.lock.access_list import AccessList
from core.membership.lock.saved_state import ACKNOWLEDGED, CANCELLED, REVOKED, REVOKED_AT, SHORT_ID_SIZE, UNLOCKED
from core.types import PeerName
from crdt.fact import KEY_SIZE_MAX, SEQ_MAX


class LaterChanges:
    """The changes of revoked hosts at one moment. Building it costs O(entries)."""

    def __init__(self, context: Context, access: AccessList) -> None:
        self._context = context
        self._access = access
        self._revoked_at: dict[tuple[str, PeerName], Position] = {}
        """By host key and peer. Of several revocations, the earliest position counts."""
        self._acknowledged: dict[PeerName, Position] = {}
        for entry in access.entries:
            kind, name = read_access_key(entry)
            if kind not in (REVOKED_AT, ACKNOWLEDGED) or (parts := _parse(name)) is None:
                continue
            key, peer, at = parts
            if kind == REVOKED_AT:
                self._revoked_at[key, peer] = min(at, self._revoked_at.get((key, peer), at))
            elif context.facts.get(peer, entry, AccessRecord) is None:
                # No host can acknowledge its own changes.
                self._acknowledged[peer] = max(at, self._acknowledged.get(peer, at))
        self._keys = {key: None for key, _ in self._revoked_at}

    def revocation_entries(self, peer: PeerName) -> tuple[str, ...]:
        """Return the entry that records a peer's position at its revocation, unless there is one."""
        is_recorded = (self._access.host_keys.get(peer), peer) in self._revoked_at
        return () if is_recorded else self._entries(REVOKED_AT, peer)

    def acknowledgement_entries(self, peer: PeerName) -> tuple[str, ...]:
        """Return the entry that acknowledges all known changes of a peer."""
        return self._entries(ACKNOWLEDGED, peer)

    def by_peer(self) -> dict[PeerName, tuple[str, ...]]:
        """Return the unacknowledged changes of the peers that have any, for display."""
        return {peer: changes for peer in self._access.host_keys if (changes := self.of(peer))}

    def of(self, peer: PeerName) -> tuple[str, ...]:
        """Return the unacknowledged changes of a peer, for display. O(its facts) if it is revoked."""
        key, store = self._access.host_keys.get(peer, ""), self._context.store
        if key not in self._keys or not self._access.has(REVOKED, key):
            return ()
        # A name without a position is one that the host has taken since.
        since = max(self._revoked_at.get((key, peer), (0, 0)), self._acknowledged.get(peer, (0, 0)))
        changes = (
            change
            for origin in store.incarnations(peer)
            if (stream := store.stream(origin)) is not None
            for fact in stream.live()
            if fact.body is not None and (origin.incarnation, fact.seq) > since
            for change in self._describe(peer, fact.key, parse(fact.kind, fact.body))
        )
        return tuple(sorted(dict.fromkeys(changes)))

    def _entries(self, kind: str, peer: PeerName) -> tuple[str, ...]:
        incarnation, seq = position(self._context, peer)
        entry = access_key(kind, f"{incarnation}/{seq}/{self._access.host_keys.get(peer, '')}/{peer}")
        # A peer chooses its name and publishes its key, so they may have any length.
        return (entry,) if peer in self._access.host_keys and len(entry.encode()) <= KEY_SIZE_MAX else ()

    def _describe(self, peer: PeerName, key: str, body: Body | None) -> Iterator[str]:
        """Yield what a fact changes about policies, services or access, if anything."""
        if isinstance(body, PolicyRecord):
            yield f"{'changed' if body.document else 'removed'} policy {key.removeprefix(POLICY_PREFIX).strip('/')}"
        elif isinstance(body, ServiceRecord):
            yield f"{'changed' if body.kind else 'removed'} service {body.name}"
        elif isinstance(body, AdmissionRecord) and self._access.is_member(body.key):
            # Every lock and revocation repeats the admissions of all members.
            writers = (writer for writer, _, other in self._context.facts.all(AdmissionRecord) if other.key == body.key)
            if body.admitter == self._access.host_keys[peer] or all(writer == peer for writer in writers):
                yield f"admitted {body.nickname} ({body.peer})"
        elif isinstance(body, AccessRecord):
            kind, name = read_access_key(key)
            if kind == REVOKED:
                admission = self._access.admissions.get(name)
                yield f"revoked {f'the key {name}' if admission is None else admission.nickname}"
            elif kind == CANCELLED:
                yield f"cancelled invitation {name[:SHORT_ID_SIZE]}"
            elif kind == UNLOCKED:
                yield "ran 'weave unlock'"


def _parse(name: str) -> tuple[str, PeerName, Position] | None:
    """Return the host key, the peer and the position in an entry; None if it is malformed."""
    parts = name.split("/", 3)
    if len(parts) != 4:
        return None
    incarnation, seq = (whole_number(text, 0, SEQ_MAX) for text in parts[:2])
    return None if incarnation is None or seq is None else (parts[2], PeerName(parts[3]), (incarnation, seq))
