"""Advises `weave rmpeer` and `weave revoke` on how a removed host can return to a locked network.

A removed host is purged after a day, together with its key, and can then no longer be revoked. It still has the
invitation with which it joined, and any member admits it again while that is valid.
"""

import shlex

from core.context import Context
from core.facts.keys import host_key_key
from core.facts.types import HostKeyRecord, InvitationRecord
from core.membership.lock.access_list import AccessList
from core.membership.lock.saved_state import SHORT_ID_SIZE
from core.types import PeerName
from core.wording.lists import abridged
from core.wording.peer_names import SHOWN_MAX, PeerLabels


def advice_for_removed(context: Context, access: AccessList, peer: PeerName) -> str:
    """Return what to do about a host that was just removed; empty if it cannot return, or its key is still needed."""
    record = context.facts.get(peer, host_key_key(), HostKeyRecord)
    if record is None or not access.is_locked or not access.is_member(record.key) or access.sharers(peer):
        return ""
    name = PeerLabels(context).of(peer)
    text = f"{name} is still a member of the locked network. To exclude it, run 'weave revoke {shlex.quote(name)}' now."
    saved = [
        item for item in _valid(context, access) if item.id == record.invitation or record.key in access.uses(item)
    ]
    if not saved:
        return text
    return (
        f"{text} Once it is purged, it can no longer be revoked, but it can rejoin with its saved invitation until "
        f"you run {_cancel_commands(saved)}."
    )


def advice_for_unknown(context: Context, access: AccessList) -> str:
    """Return what to do about a name that may be that of a purged host; empty unless the network is locked."""
    if not access.is_locked:
        return ""
    text = "A host that was removed and purged cannot be revoked"
    # A single-use invitation admits the same host again.
    usable = [
        item
        for item in _valid(context, access)
        if item.is_reusable or any(map(access.has_lapsed, access.uses(item).values()))
    ]
    if not usable:
        return f"{text}. No invitation that it can have used is still valid, so it cannot rejoin."
    return f"{text}, but it can rejoin with its saved invitation. To prevent that, run {_cancel_commands(usable)}."


def _valid(context: Context, access: AccessList) -> list[InvitationRecord]:
    return [
        invitation
        for issuer, invitation in access.invitations()
        if not access.is_cancelled(issuer, invitation) and context.at.wall_ms < invitation.expires_ms
    ]


def _cancel_commands(invitations: list[InvitationRecord]) -> str:
    commands = [f"'weave invite --cancel {item.id[:SHORT_ID_SIZE]}'" for item in invitations]
    return abridged(commands, SHOWN_MAX, rest=", and the same for {} more in 'weave invite --list'")
