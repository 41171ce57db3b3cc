"""Tests the responses of `weave lock` and `weave invite`. `tests/sim/test_lock.py` tests their effect on a network."""

import pytest

from core.events import CancelInvitation, CreateInvitation, LinkUp, ListInvitations, LockNetwork, RevokeHost
from core.protocol.credentials import Credentials
from core.types import HostPort, LinkId
from tests.unit.core.membership.lock.keyed_host import KeyedHost
from tests.unit.core.playbook import HIGH, hello


@pytest.mark.parametrize("settings", [{"has_password": False}, {"has_two_passwords": True, "accepts_none": True}])
def test_network_that_accepts_hosts_without_a_password_cannot_be_locked(settings: dict[str, bool]) -> None:
    host = KeyedHost(**settings)
    assert host.command(LockNetwork()).startswith("no: only an encrypted network can be locked")
    assert not host.replica.admission.access_list().is_locked


def test_invitation_is_cancelled_only_by_an_unambiguous_prefix() -> None:
    host = KeyedHost()
    host.command(LockNetwork())
    for ident in ("ab1", "ab2"):
        host.command(CreateInvitation(ident, False, 3_600_000))
    assert host.command(CancelInvitation("ab")).startswith("no: several invitations have this ID")
    assert host.command(CancelInvitation("")).startswith("no: no invitation has this ID")
    host.command(CancelInvitation("ab2"))
    assert ["cancelled" in line for line in host.command(ListInvitations()).splitlines()[1:]] == [False, True]


@pytest.mark.parametrize(
    ("left_ms", "state"),
    [(0, "expired"), (119_000, "expires in 119s"), (120_000, "expires in 2m"), (3 * 86_400_000, "expires in 3d")],
)
def test_list_shows_the_remaining_lifetime_of_an_invitation(left_ms: int, state: str) -> None:
    host = KeyedHost()
    host.command(LockNetwork())
    host.command(CreateInvitation("ab1", True, left_ms + 5_000))
    host.wall_ms += 5_000
    assert host.command(ListInvitations()).splitlines()[1].endswith(f"reusable  {state}")


def test_revocation_writes_a_new_lock_that_no_concurrent_unlock_lifts() -> None:
    host = KeyedHost()
    host.command(LockNetwork())
    host.command(CreateInvitation("ab1", False, 60_000))
    remote, credentials = HostPort("10.0.0.9", 6783), Credentials("new-key", "ab1")
    host.happens(LinkUp(LinkId(1), False, remote, None, "session", True, credentials=credentials))
    host.hears(1, hello(HIGH))
    assert host.command(RevokeHost(HIGH)).startswith("Revoked the key new-key")
    assert len(host.replica.admission.access_list().locks) == 2
