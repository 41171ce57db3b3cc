"""Tests when members are dialled, and who may respond. `tests/sim/test_shared_subnets.py` tests whole sites."""

import pytest

from core.context import Context
from core.effects import Dial, SetTimer
from core.events import DialFailed
from core.facts.keys import link_key
from core.facts.types import LinkRecord, put
from core.health.problems import Problem
from core.mesh.connections.dial_attempts import DialAttempts
from core.mesh.connections.dial_plan import MemberDial, Rule
from core.mesh.connections.member_backoff import MEMBER_TIMER, MemberBackoff
from core.mesh.connections.session import ANY_PEER, Closed, ExpectedPeers
from core.mesh.connections.sessions import Sessions
from core.mesh.transports.transport_selection import TransportSelection
from core.types import HostPort, Instant, PeerName
from sim.actions import CutPower
from sim.scenario import HostSpec
from sim.world.names import address_of
from tests.unit.core.contexts import context_of
from tests.unit.core.playbook import HIGH, LOW, of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

ADDRESS = HostPort("192.168.1.9", 6783)


def backoff_of(context: Context, *, is_target: bool = False) -> MemberBackoff:
    sessions = Sessions(context, TransportSelection(context))
    return MemberBackoff(context, sessions, DialAttempts(context), lambda _: is_target)


def test_private_address_is_no_longer_dialled_once_its_peer_is_unreachable() -> None:
    sites = (HostSpec(lan, (A,), behind_nat=True, lan=lan) for lan in ("home", "office"))
    network = SimulatedNetwork((HostSpec("vps"), *sites), password=True, kernels=False)
    network.run.snapshot_every_ms = 60_000

    def is_dialled_within(for_ms: int) -> bool:
        network.wait(for_ms)
        effects = [effect for _, host, _, effects in network.history if host == B for effect in effects]
        network.clear_history()
        return Dial(f"{address_of(C)}:6783") in effects

    assert is_dialled_within(30_000)
    network.perform(CutPower(C))
    network.wait(120_000)
    network.clear_history()
    assert not is_dialled_within(1_200_000)


@pytest.mark.parametrize(
    ("rule", "turn", "dials", "timers_ms"),
    [
        (Rule.LAN, 0, [Dial("192.168.1.9:6783")], []),
        (Rule.LAN, 1, [], [6_000]),
        (Rule.LAN, 2, [], [12_000]),
        (Rule.REMEMBERED, 0, [], [2_000]),
    ],
)
def test_each_address_of_a_member_gets_a_head_start_over_the_next(
    rule: Rule, turn: int, dials: list[Dial], timers_ms: list[int]
) -> None:
    context = context_of(has_password=True)
    members = backoff_of(context)
    members.follow([MemberDial(rule, ADDRESS, HIGH, turn)])
    members.dial_due()
    assert of(context.effects, Dial) == dials
    assert [timer.due_ms for timer in of(context.effects, SetTimer) if timer.name == MEMBER_TIMER] == timers_ms


@pytest.mark.parametrize(
    ("lost_peer", "lasted_ms", "dials"),
    [(HIGH, 30_000, 2), (HIGH, 29_999, 1), (LOW, 30_000, 1)],
    ids=["stable session", "short session", "other peer"],
)
def test_backoff_of_a_member_is_reset_when_a_stable_session_with_it_closes(
    lost_peer: PeerName, lasted_ms: int, dials: int
) -> None:
    context = context_of(has_password=True)
    members = backoff_of(context)
    members.follow([MemberDial(Rule.LAN, ADDRESS, HIGH)])
    members.dial_due()
    members.dial_failed(DialFailed(str(ADDRESS), "connection refused"))
    context.at = Instant(1_000, 0)
    members.session_down(Closed(None, ADDRESS, lost_peer, "reset", Problem.UNKNOWN, False, lasted_ms, at_ms=1_000))
    members.dial_due()
    assert len(of(context.effects, Dial)) == dials


@pytest.mark.parametrize(
    ("dialled", "by_shared_subnet", "is_target", "expected"),
    [
        pytest.param("192.168.1.9:6783", True, False, ExpectedPeers((HIGH,), by_shared_subnet=True), id="LAN link"),
        pytest.param("192.168.1.9:6783", True, True, ANY_PEER, id="also a target"),
        pytest.param("192.168.1.9:6783", False, False, ANY_PEER, id="ordinary link"),
        pytest.param("192.168.1.10:6783", True, False, ANY_PEER, id="other address"),
    ],
)
def test_only_the_same_member_may_respond_when_a_link_on_a_shared_subnet_is_reauthenticated(
    dialled: str, by_shared_subnet: bool, is_target: bool, expected: ExpectedPeers
) -> None:
    context = context_of(has_password=True)
    link = LinkRecord(str(ADDRESS), True, True, "fastdp", by_shared_subnet=by_shared_subnet)
    context.write(put(link_key(HIGH), link))
    assert backoff_of(context, is_target=is_target).take_expected_peers(dialled) == expected
