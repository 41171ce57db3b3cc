"""Reads the network lock from a status, for the host list and the web UI."""

from core.membership.lock.status import MemberStatus
from core.types import PeerName
from core.views.status import Status


def is_locked(status: Status) -> bool:
    """Return whether new hosts need an invitation."""
    return status.membership is not None and status.membership.is_locked


def members_by_peer(status: Status) -> dict[PeerName, MemberStatus]:
    """Return the hosts that have published a host key."""
    return {} if status.membership is None else {member.peer: member for member in status.membership.members}


def admitter_of(member: MemberStatus | None) -> str | None:
    """Return the nickname of the host that admitted a host; empty for the password, and None if nothing has."""
    return member.admitted_by if member is not None and (member.is_member or member.is_revoked) else None
