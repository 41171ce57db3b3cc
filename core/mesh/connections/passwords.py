"""Chooses which password to use in a handshake while the network's shared password is being changed.

During the change, a host has both the old and the new password, and either may be "no password". Each end uses only one
of them per handshake, so that an attacker gets only one guess. The client therefore sends a hint that tells the server
which password to use. If the handshake fails, the client reconnects with the next combination.

The agent and the simulator share these functions. The agent's state machine (`core.replica`) never sees a key.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from core.config import Config
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.mesh.connections.session import Session
from core.wording.lists import abridged

Keys = tuple[bytes | None, ...]
"""The keys of one password or of two, the new one first; None for no password."""
NAMED_MAX = 5
"""The maximum number of neighbours listed in the alarm."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The key that a dialler tries in one handshake."""

    key: bytes | None = field(repr=False)
    wants_new: bool
    """An acceptor with two keys should use the new one."""


def attempts(keys: Keys, *, peer_has_two: bool) -> tuple[Attempt, ...]:
    """Return what a dialler tries, in order. Whether the acceptor has two keys shows when it refuses one."""
    likely = tuple(Attempt(key, wants_new=key != keys[-1]) for key in keys)
    others = tuple(Attempt(attempt.key, not attempt.wants_new) for attempt in likely)
    return likely + others if peer_has_two else likely


def acceptor_key(keys: Keys, *, has_password: bool, wants_new: bool) -> bytes | None:
    """Return the key that an acceptor uses in response to a dialler's hint."""
    fitting = [key for key in keys if (key is not None) == has_password] or keys
    return fitting[0 if wants_new else -1]


def with_passwords(config: Config, keys: Keys) -> Config:
    """Return the settings with the flags that describe these keys to the replica."""
    has_two = len(keys) > 1
    return replace(config, has_password=any(keys), has_two_passwords=has_two, accepts_none=has_two and None in keys)


def password_alarms(config: Config, sessions: Iterable[Session]) -> tuple[ReportedProblem, ...]:
    """Return the alarm of a host with two passwords."""
    if not config.has_two_passwords:
        return ()
    late = sorted(session.hello.nickname for session in sessions if session.hello and session.by_old_password)
    accepted = (
        "hosts without a password are still accepted" if config.accepts_none else "the old password is still accepted"
    )
    state = "all neighbours use the new password; once every host reports this, set it again without WEAVE_OLD_PASSWORD"
    if late:
        state = f"not changed yet: {abridged(late, NAMED_MAX)}"
    return (alarm(Problem.PASSWORD_CHANGING, f"the password is being changed, and {accepted}", state),)
