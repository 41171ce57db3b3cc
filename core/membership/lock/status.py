"""The data types for the status of the network lock, for `weave ls`, `weave status` and the web UI."""

from dataclasses import dataclass

from core.types import PeerName


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """One host that has published a host key."""

    peer: PeerName
    key: str
    """The fingerprint of its host key."""
    admitted_by: str
    """The nickname of the host that admitted it with an invitation; empty if it joined with the password alone."""
    is_revoked: bool
    is_member: bool = True
    """False if it is revoked, or if the network is locked and has not admitted it."""


@dataclass(frozen=True, slots=True)
class MembershipStatus:
    """The state of the network lock."""

    is_locked: bool
    members: tuple[MemberStatus, ...]
    """Sorted by peer name."""
