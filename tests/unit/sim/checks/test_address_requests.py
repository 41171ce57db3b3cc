"""Tests which requests for addresses the simulator lets wait once faults have ended."""

from __future__ import annotations

import pytest

from core.ipam.ring.space_grants import SpaceGrants
from core.protocol.messages import SpaceAsk
from core.types import PeerName
from sim import HostSpec, Scenario, Step, play
from sim.actions import AllocateAddresses, Attach, ClaimAddress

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


def test_owner_must_give_its_last_address_to_a_host_with_a_lower_name(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = (
        Step(2_000, ClaimAddress("bob", "ipv6-only", "fd00::2")),
        Step(4_000, AllocateAddresses("bob", ("one",))),
        Step(6_000, AllocateAddresses("bob", ("waits-for-ipv6",))),
        Step(9_000, Attach("ann", "web", LOW)),
    )
    scenario = Scenario("1", HOSTS, "10.32.0.0/30,fd00::/126", "seed", 10_000, steps)
    assert not play(scenario).violation

    answer = SpaceGrants.answer

    def keep_if_wanted(grants: SpaceGrants, requester: PeerName, request: SpaceAsk, *, is_wanted_here: bool) -> str:
        if is_wanted_here:
            return "nothing is free here"
        return answer(grants, requester, request, is_wanted_here=False)

    monkeypatch.setattr(SpaceGrants, "answer", keep_if_wanted)
    assert play(scenario).violation.startswith("I8: ann has not answered")
