"""The access list: a pure view of whether the network is locked, and of which host keys are members.

It has two parts, and neither needs any coordination:

- **Entries** form a set that only grows. Each `weave lock` adds a random tag, and `weave unlock` lifts the tags that it
  has seen, so a concurrent lock wins (an observed-remove set). Revoked keys and cancelled invitations are entries too.
- **Admissions** each name one host key. A key is a member if it is admitted and not revoked. An admission lapses when
  its host is purged, or publishes another key.

A key in a host's own stream does not make it a member. A host that was down during `weave lock` still accepts anyone
with the password until it hears of the lock, and would otherwise carry that newcomer into the network.

A lock is written in one commit with the admissions of all members, so no host learns of it without learning whom to
accept.

The view includes what this host has saved, so it never loses an entry, even if no stream has it for a while.

The commands write these facts:

- A lock, with a random tag: `weave lock` and `weave revoke`.
- The lifting of a tag: `weave unlock`, for each lock that it knows.
- The revocation of a key: `weave revoke`.
- The position of a revoked host's stream: `weave revoke`, and a later one by `weave revoke --acknowledge`.
- The cancellation of an invitation: `weave invite --cancel` and `weave revoke`.
- The admission of a key: `weave lock` for each host, and the host that redeems an invitation.
- An invitation: `weave invite`. It is kept until a week after it expires, or until its issuer is purged.

Source: Shapiro et al., "A comprehensive study of convergent and commutative replicated data types" (2011).
"""

from collections.abc import Iterable, Iterator
from functools import cached_property
from hashlib import blake2b

from core.context import Context
from core.facts.keys import access_key, admission_key, host_key_key, read_access_key
from core.facts.removed_peers import departed_peers
from core.facts.types import NAMES, AccessRecord, AdmissionRecord, HostKeyRecord, InvitationRecord, parse, put
from core.membership.lock.saved_state import CANCELLED, REVOKED, SavedAccessList, locks_in
from core.ordered_set import OrderedSet
from core.types import PeerName
from crdt.fact import Change


class AccessList:
    """The access list at one moment. Building it costs O(peers + entries)."""

    def __init__(self, context: Context, saved: SavedAccessList) -> None:
        self._context = context
        facts = context.facts
        published = (key for _, key, _ in facts.all(AccessRecord) if read_access_key(key)[0])
        self.entries = dict.fromkeys(sorted((*saved.entries, *published)))
        self.host_keys = {
            peer: record.key for peer in facts.peers() if (record := facts.get(peer, host_key_key(), HostKeyRecord))
        }
        """The key that each peer has published."""
        self._holders: dict[str, list[PeerName]] = {}
        for peer, key in self.host_keys.items():
            self._holders.setdefault(key, []).append(peer)
        parsed = (parse(NAMES[AdmissionRecord], body) for body in saved.admissions)
        records = [record for record in parsed if isinstance(record, AdmissionRecord)]
        records += (record for _, _, record in facts.all(AdmissionRecord))
        self.admissions = {
            record.key: record
            for record in sorted(records, key=lambda record: (record.at_ms, record.key, record.invitation))
            if record.key and not self.has_lapsed(record)
        }
        """The latest admission of each key, including revoked keys."""
        self.locks = locks_in(self.entries)
        """The tags of the locks that are in force."""

    @property
    def is_locked(self) -> bool:
        return bool(self.locks)

    def has(self, kind: str, name: str) -> bool:
        """Return whether there is an entry."""
        return access_key(kind, name) in self.entries

    def is_member(self, key: str) -> bool:
        return key in self.admissions and not self.has(REVOKED, key)

    def excludes(self, key: str) -> bool:
        """Return whether the host with a key, or with none, must have no connection and no route."""
        return not self.is_member(key) if self.is_locked else self.has(REVOKED, key)

    @cached_property
    def revocations(self) -> str:
        """A hash of all revoked keys; empty if there are none."""
        revoked = "\n".join(entry for entry in self.entries if read_access_key(entry)[0] == REVOKED)
        return revoked and blake2b(revoked.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()

    def holders(self, key: str) -> list[PeerName]:
        """Return the peers that have published a key: several if a host was cloned or renamed."""
        return self._holders.get(key, [])

    def sharers(self, peer: PeerName) -> list[PeerName]:
        """Return the other peers that have a peer's key, and have not left or been removed."""
        others = [other for other in self.holders(self.host_keys.get(peer, "")) if other != peer]
        return [other for other in others if other not in self._departed]

    def has_lapsed(self, admission: AdmissionRecord) -> bool:
        """Return whether the host of an admission was purged, or has another key now."""
        context = self._context
        if admission.key in self._holders:
            return False
        if context.facts.incarnation(PeerName(admission.peer)) is not None:
            return True
        # While this host catches up, the purge list may arrive before the stream of a host that has returned since.
        return context.in_sync and context.is_purged(admission.peer)

    def invitations(self) -> Iterator[tuple[PeerName, InvitationRecord]]:
        """Yield all invitations with their issuers."""
        yield from ((issuer, record) for issuer, _, record in self._context.facts.all(InvitationRecord))

    def is_cancelled(self, issuer: PeerName, invitation: InvitationRecord) -> bool:
        """Return whether an invitation was cancelled, or its issuer is no longer a member with the same key."""
        is_issuer_gone = self.host_keys.get(issuer) != invitation.issuer or not self.is_member(invitation.issuer)
        return is_issuer_gone or self.has(CANCELLED, invitation.id)

    def has_old_password(self, issuer: PeerName, invitation: InvitationRecord) -> bool:
        """Return whether an invitation's issuer no longer accepts the password in its token."""
        record = self._context.facts.get(issuer, host_key_key(), HostKeyRecord)
        accepted = () if record is None else record.passwords
        return bool(invitation.password and accepted) and invitation.password not in accepted

    def uses(self, invitation: InvitationRecord) -> dict[str, AdmissionRecord]:
        """Return the admissions that an invitation has led to, by host key."""
        return self._uses.get(invitation.id, {})

    @cached_property
    def _departed(self) -> OrderedSet[PeerName]:
        return departed_peers(self._context, self._context.network.reached)

    @cached_property
    def _uses(self) -> dict[str, dict[str, AdmissionRecord]]:
        uses: dict[str, dict[str, AdmissionRecord]] = {}
        for _, _, record in self._context.facts.all(AdmissionRecord):
            uses.setdefault(record.invitation, {})[record.key] = record
        return uses

    def to_save(self, joined_with: str) -> SavedAccessList:
        """Return the copy to keep outside the journal."""
        bodies = (put(key, record).body or b"" for key, record in self.admissions.items())
        return SavedAccessList(tuple(self.entries), tuple(bodies), joined_with)


def copies_of(context: Context, entries: Iterable[str], admissions: Iterable[AdmissionRecord]) -> list[Change]:
    """Return the changes that add these entries and admissions to this host's stream, unless it has them."""
    facts, me = context.facts, context.me
    return [
        *(put(key, AccessRecord()) for key in entries if facts.get(me, key, AccessRecord) is None),
        *(
            put(key, record)
            for record in admissions
            if facts.get(me, key := admission_key(record.key, record.invitation), AdmissionRecord) is None
        ),
    ]
