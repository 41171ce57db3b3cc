"""Tests what a locked host sends to a new connection. `tests/sim/test_lock.py` tests whole networks."""

import pytest

from core.effects import Effect, Hangup, Send
from core.events import CreateInvitation, LinkDown, LinkUp, LockNetwork
from core.health.problems import Problem
from core.membership.lock.admission import WAIT
from core.protocol.credentials import Credentials
from core.protocol.messages import Hello, NameTaken, NotAdmitted
from core.types import HostPort, LinkId
from tests.unit.core.membership.lock.keyed_host import KeyedHost
from tests.unit.core.playbook import HIGH, hello, of, sent


def connected(credentials: Credentials) -> tuple[KeyedHost, list[Effect]]:
    """Return a locked host with the invitation `valid`, and its reaction to a new peer's Hello."""
    host = KeyedHost()
    host.command(LockNetwork())
    host.command(CreateInvitation("valid", False, 60_000))
    effects = host.happens(
        LinkUp(LinkId(1), False, HostPort("10.0.0.9", 6783), None, "session", True, credentials=credentials)
    )
    return host, effects + host.hears(1, hello(HIGH))


@pytest.mark.parametrize(
    ("credentials", "reason"),
    [
        (Credentials("new-key"), "is not a member and has no invitation"),
        (Credentials("new-key", "other"), "is unknown"),
    ],
)
def test_peer_that_is_not_admitted_is_sent_nothing_but_the_reason(credentials: Credentials, reason: str) -> None:
    host, effects = connected(credentials)
    assert not of(effects, Send)
    effects = host.fire_timer(f"{WAIT}1")
    (send,) = of(effects, Send)
    assert isinstance(send.message, NotAdmitted)
    assert reason in send.message.why
    assert of(effects, Hangup)


def test_invitation_admits_a_peer_before_the_wait_ends() -> None:
    host, effects = connected(Credentials("new-key", "valid"))
    assert sent(effects, Hello)
    assert not of(host.fire_timer(f"{WAIT}1"), Hangup)


def test_peer_without_a_host_key_gets_the_reason_in_a_message_that_older_versions_display() -> None:
    host, effects = connected(Credentials())
    assert not of(effects, Send)
    (rejection,) = sent(host.fire_timer(f"{WAIT}1"), NameTaken)
    assert "has no host key" in rejection.why


def test_failed_handshake_is_reported_with_its_own_reason() -> None:
    host = KeyedHost()
    host.command(LockNetwork())
    host.happens(LinkUp(LinkId(1), False, HostPort("10.0.0.9", 6783), None))
    host.happens(LinkDown(LinkId(1), "its password is another one", Problem.WRONG_PASSWORD))
    (closed,) = host.replica.mesh.sessions.failed_inbound
    assert (closed.reason, closed.code) == ("its password is another one", Problem.WRONG_PASSWORD)
