"""Tests which requests for addresses the simulator lets wait once faults have ended."""

from __future__ import annotations

import pytest

from core.ipam.ring.space_grants import SpaceGrants
from sim import HostSpec, Scenario, Step, play
from sim.actions import Attach

HOSTS = (HostSpec("ann"), HostSpec("bob", ("ann",)))
LOW, HIGH = "net:10.32.0.0/30", "net:10.32.0.4/30"


def test_owner_must_not_keep_its_last_address_for_a_request_in_another_subnet(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = (
        Step(2_000, Attach("bob", "high-1", HIGH)),
        Step(3_000, Attach("bob", "high-2", HIGH)),
        Step(4_000, Attach("ann", "low-1", LOW)),
        Step(6_000, Attach("ann", "waits", HIGH)),
        Step(9_000, Attach("bob", "low-2", LOW)),
    )
    scenario = Scenario("1", HOSTS, "10.32.0.0/29", "seed", 10_000, steps, kernels=True)
    assert not play(scenario).violation

    answer = SpaceGrants.answer
    monkeypatch.setattr(SpaceGrants, "answer", lambda *args, **_: answer(*args, is_wanted_here=True))
    assert "attach low-2" in play(scenario).violation
