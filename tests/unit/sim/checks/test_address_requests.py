"""Tests which requests for addresses the simulator lets wait once faults have ended."""

from dataclasses import replace

import pytest

from core.context import Context
from core.facts.types import TakeoverRecord
from core.ipam.removal.takeover import Takeover
from core.ipam.ring import space_grants
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.space_grants import SpaceGrants
from core.protocol.messages import SpaceAsk
from core.types import PeerName
from sim import HostSpec, Scenario, Step, play
from sim.actions import AllocateAddresses, Attach, ClaimAddress, CutPower, RemovePeers, Start

pytestmark = pytest.mark.nightly("long simulations that test the checks, and not the product")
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


def with_a_dead_remover(target: str, *later: Step) -> Scenario:
    """Return a scenario in which cat dies while it is removing a host that returns. Then ann needs bob's addresses."""
    hosts = (*HOSTS, *(HostSpec(name, ("ann", "bob")) for name in ("cat", "dan", "eve")))
    steps = (
        Step(5_000, CutPower(target)),
        Step(5_000, CutPower("dan")),
        Step(130_000, RemovePeers("cat", (target,), force=True)),
        Step(135_000, CutPower("cat")),
        Step(136_000, Start(target)),
        Step(260_000, AllocateAddresses("ann", tuple(f"job{number}" for number in range(8)))),
        *later,
    )
    return Scenario("1", hosts, "10.32.0.0/28", "seed", 300_000, steps, core=("ann", "bob", "eve"))


@pytest.mark.parametrize("target", ["ann", "bob"], ids=["requester", "owner"])
def test_request_may_wait_for_a_removal_whose_remover_stays_down(target: str) -> None:
    report = play(with_a_dead_remover(target))
    assert not report.violation
    assert report.waiting


def test_request_must_not_wait_for_a_remover_that_was_itself_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = with_a_dead_remover("bob", Step(270_000, RemovePeers("bob", ("cat", "dan"), force=False)))
    report = play(scenario)
    assert not report.violation
    assert not report.waiting

    def also_of_removed_hosts(context: Context) -> dict[PeerName, TakeoverRecord]:
        return {remover: record for remover, _, record in context.facts.all(TakeoverRecord)}

    monkeypatch.setattr(space_grants, "takeovers", also_of_removed_hosts)
    assert play(scenario).violation.startswith("I8: ann has not answered")


def test_owner_must_grant_if_an_unfinished_removal_names_another_host(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = with_a_dead_remover("eve")
    assert not play(scenario).violation

    monkeypatch.setattr(SpaceGrants, "answer", lambda *_, **__: "its addresses are being taken over")
    assert play(scenario).violation.startswith("I8: ann has not answered")


def test_target_of_an_unfinished_removal_must_allocate_its_own_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Space, "lowest_free", lambda *_, **__: None)
    assert play(with_a_dead_remover("ann")).violation.startswith("I8: ann has not answered")


def test_request_must_not_wait_for_a_remover_that_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    beyond_the_removers_share = Step(261_000, AllocateAddresses("ann", ("job8", "job9")))
    scenario = replace(with_a_dead_remover("bob", beyond_the_removers_share), core=("ann", "bob", "cat", "eve"))
    assert not play(scenario).violation

    monkeypatch.setattr(Takeover, "_withdraw", lambda *_: None)
    assert play(scenario).violation.startswith("I8: ann has not answered")


def test_owner_that_has_not_voted_for_the_removal_must_grant(monkeypatch: pytest.MonkeyPatch) -> None:
    founders = ("ann", "bob", "cat", "dan")
    hosts = (
        *(HostSpec(name, () if name == "dan" else ("dan",), among=founders) for name in founders),
        HostSpec("eve", ("dan",), ring="observer", starts=False),
    )
    steps = (
        Step(5_000, CutPower("ann")),
        Step(5_000, CutPower("bob")),
        Step(130_000, RemovePeers("cat", ("ann",), force=True)),
        Step(135_000, CutPower("cat")),
        # The new host changes the list of voters, so bob does not vote when it returns.
        Step(136_000, Start("eve")),
        Step(140_000, Start("ann")),
        Step(200_000, Start("bob")),
        Step(260_000, AllocateAddresses("ann", tuple(f"job{number}" for number in range(8)))),
    )
    scenario = Scenario("1", hosts, "10.32.0.0/28", "seed", 300_000, steps, core=("ann", "bob", "dan", "eve"))
    assert not play(scenario).violation

    monkeypatch.setattr(SpaceGrants, "answer", lambda *_, **__: "you are being removed")
    assert play(scenario).violation.startswith("I8: ann has not answered")
