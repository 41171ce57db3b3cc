"""Hosts in typical states, for the tests of the status and of its routes."""

from __future__ import annotations

from core.events import Allocate, CommandReceived, Connect, DialFailed
from core.types import Instant, RequestId
from core.views.status import Status
from tests.unit.core.playbook import HIGH, Playbook, config

SMALL_ROUTES = ("/version", "/peers", "/waiting", "/alarms")


def snapshot() -> Status:
    playbook = Playbook()
    playbook.start()
    playbook.session(1, HIGH)
    playbook.happens(CommandReceived(RequestId(1), Connect(("10.0.0.7",), replace=False)))
    playbook.happens(DialFailed("10.0.0.7", "dial tcp 10.0.0.7: no route to host"))
    playbook.happens(CommandReceived(RequestId(2), Allocate("c1", "")))
    return playbook.replica.describe(Instant(playbook.now_ms, 1_700_000_000_000))


def waiting_for_a_quorum() -> Playbook:
    playbook = Playbook(config(targets=("192.0.2.1",)))
    playbook.start()
    playbook.happens(CommandReceived(RequestId(1), Allocate("web", "")))
    return playbook
