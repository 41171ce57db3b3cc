"""The accepted differences of the twin test excuse what they name, and not its neighbours."""

from dataclasses import replace

import pytest

from tests.plain_switch import accepted, bystanders
from tests.plain_switch.accepted import disruptions, policy_limits
from tests.plain_switch.layout import FLOATING, Port, Via, mac_of, original_mac
from tests.plain_switch.observation import Observation, Sighting
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    AgeBridges,
    ChangeMac,
    Churn,
    Connect,
    Content,
    Datagram,
    FlushConntrack,
    Frame,
    MoveAddress,
    MoveGuest,
    Ping,
    Policy,
    Push,
    Reattach,
    Rule,
    SetPolicy,
    Step,
    Story,
    Traffic,
)
from tests.plain_switch.taps import Capture

STORY = Story(("a", "a1", "a2", "a3", "b1", "b2", "c", "c1", "p", "r", "x"), (), places=(("p", "a-port"),))
DIRECT, BY_SERVICE = Datagram("a1", "b2"), Datagram("a1", "b2", via=Via.SERVICE)
DENY_ALL = SetPolicy(Policy(ingress=(), egress=()))
ALLOW_ALL = SetPolicy(Policy(ingress=(Rule(("anywhere",)),)))
FORWARDING = SetPolicy(Policy(ingress=(), has_forwarders=True))
REQUEST = Sighting("b2", "request", "10.32.0.11", ttl=64)
LOST, DELIVERED = Observation(), Observation((REQUEST,), is_complete=True)


def after(*steps: Step, story: Story = STORY) -> Situation:
    situation = Situation(story)
    for step in steps:
        situation.advance(step)
    return situation


def frame(bystander: str, source: str, destination: str) -> Capture:
    return Capture(bystander, bytes.fromhex(f"{destination}{source}0800".replace(":", "")) + bytes(20), (0, 0))


@pytest.mark.parametrize(
    ("past", "avoided", "played"),
    [
        ((AgeBridges(),), MoveGuest("p", "b2", is_announced=False), MoveGuest("p", "b2")),
        ((), Datagram("p", "p", via=Via.SERVICE), Datagram("a1", "a1", via=Via.SERVICE)),
        ((MoveGuest("p", "c-port", is_announced=False), Datagram("a1", "p")), Datagram("b2", "p"), Datagram("p", "b2")),
        ((FORWARDING, MoveGuest("p", "a2")), Datagram("a1", "p", via=Via.SERVICE), Datagram("a1", "p")),
        ((FORWARDING, MoveGuest("p", "a2")), Datagram("p", "a1", via=Via.SERVICE), Datagram("p", "a1")),
        (
            (FORWARDING, MoveGuest("p", "a2"), Connect("p", "c1", via=Via.SERVICE)),
            Connect("p", "c1"),
            Connect("p", "c1", source_port=Port.HIGH),
        ),
        (
            (DENY_ALL, Connect("p", "a1", via=Via.SERVICE), SetPolicy(), MoveGuest("p", "a2")),
            Connect("p", "a1", via=Via.SERVICE),
            Connect("p", "a1", via=Via.SERVICE, source_port=Port.HIGH),
        ),
        ((MoveAddress("a"), Datagram("x", FLOATING), MoveAddress("c1")), Datagram("x", FLOATING), Ping("x", FLOATING)),
        (
            (Datagram("a1", "p", via=Via.SERVICE), Datagram("a1", "p"), MoveGuest("p", "c-port")),
            Datagram("a1", "p"),
            Datagram("a1", "p", source_port=Port.HIGH),
        ),
        ((Ping("r", "c", size=4000),), Ping("r", "a1", via=Via.SERVICE, size=4000), Ping("r", "a1", size=4000)),
        ((Connect("x", "p"), FlushConntrack("a")), Connect("a", "p", via=Via.CLUSTER_IP), Connect("a", "p")),
        ((), Frame("a", "a1", Content.VLAN), Frame("p", "a1", Content.VLAN)),
        ((BY_SERVICE, Churn("a1", "b2")), Push("b2"), BY_SERVICE),
        ((ALLOW_ALL, Datagram("a1", "x"), Datagram("x", "a2"), DENY_ALL), Push("x"), Push("a2")),
        ((ALLOW_ALL, Datagram("a1", "a2", via=Via.NODE_PORT), BY_SERVICE, DENY_ALL), Push("a2"), Push("b2")),
        (
            (DENY_ALL, Datagram("a1", "p", via=Via.SERVICE), BY_SERVICE),
            Datagram("p", "a1", source_port=Port.SERVER, port=Port.LOW),
            Datagram("b2", "a1", source_port=Port.SERVER, port=Port.LOW),
        ),
    ],
)
def test_only_the_named_steps_are_avoided(past: tuple[Step, ...], avoided: Step, played: Step) -> None:
    assert after(*past).is_possible(avoided)
    assert not accepted.is_playable(after(*past), avoided)
    assert accepted.is_playable(after(*past), played)


@pytest.mark.parametrize(
    ("step", "ttl", "is_accepted"),
    [(BY_SERVICE, 63, True), (BY_SERVICE, 62, False), (BY_SERVICE, 65, False), (DIRECT, 63, False)],
)
def test_only_a_service_may_lower_the_ttl_and_only_by_one(step: Datagram, ttl: int, is_accepted: bool) -> None:
    seen = replace(DELIVERED, sightings=(replace(REQUEST, ttl=ttl),))
    assert (accepted.corrected(after(), step, DELIVERED, seen) == seen) == is_accepted


def test_weavenet_may_do_better_than_the_twin_only_after_a_disruption_and_never_worse() -> None:
    disrupted = after(ChangeMac("a1", 1, is_announced=False))
    assert accepted.has_outlived_twin(disrupted, DIRECT, LOST, DELIVERED)
    assert not accepted.has_outlived_twin(disrupted, DIRECT, DELIVERED, LOST)
    assert not accepted.has_outlived_twin(after(), DIRECT, LOST, DELIVERED)


@pytest.mark.parametrize("disruption", [Reattach("a1"), ChangeMac("a1", 1), FlushConntrack("c")])
@pytest.mark.parametrize(
    ("past", "step"),
    [((DENY_ALL,), DIRECT), ((), Datagram("a1", "a3")), ((), Frame("a1", "b2", Content.IPV4, claimed_address="a3"))],
    ids=["policy", "subnets", "spoofing"],
)
def test_a_disruption_excuses_no_leak(past: tuple[Step, ...], disruption: Step, step: Traffic) -> None:
    assert not accepted.has_outlived_twin(after(*past, disruption), step, LOST, DELIVERED)
    assert not disruptions.has_twin_caught_up(step, LOST, DELIVERED)
    assert disruptions.has_twin_caught_up(step, DELIVERED, DELIVERED)


def test_a_refusal_shows_an_arrival_while_the_twin_is_still_connecting() -> None:
    pending, refused = (Observation((Sighting("b2", error),)) for error in ("EINPROGRESS", "ECONNREFUSED"))
    disrupted = after(ChangeMac("a1", 1, is_announced=False))
    assert accepted.has_outlived_twin(disrupted, Connect("b2", "a1", port=Port.CLOSED), pending, refused)


def test_a_reply_to_a_denied_datagram_may_be_lost_but_may_not_reach_the_client() -> None:
    denied = after(DENY_ALL, Datagram("x", "a1", via=Via.EXPORT))
    reply = Datagram("a1", "a", source_port=Port.SERVER, port=Port.LOW)
    at_host, at_client = (Observation((Sighting(end, "request"),)) for end in ("a", "x"))
    assert accepted.corrected(denied, reply, at_host, LOST) == LOST
    assert accepted.corrected(denied, reply, at_host, at_client) == at_host


@pytest.mark.parametrize(("place", "is_played"), [("a1", False), ("b2", True), ("a-lan", True)])
def test_a_guest_in_a_local_container_needs_bridge_netfilter_for_a_plain_port(place: str, is_played: bool) -> None:
    story = Story(("p", "g"), (), places=(("p", place), ("g", "a-port")), has_bridge_netfilter=False)
    assert accepted.is_playable(Situation(story), Connect("p", "g", via=Via.SERVICE)) == is_played


@pytest.mark.parametrize(("client", "is_played"), [("b2", False), ("a1", True)])
def test_a_first_policy_mistakes_only_a_remote_client_of_a_node_port(client: str, is_played: bool) -> None:
    assert accepted.is_playable(after(Connect(client, "a2", via=Via.NODE_PORT)), DENY_ALL) == is_played


def test_only_the_earlier_calls_of_a_migrated_guest_need_bridge_netfilter() -> None:
    story, call = replace(STORY, has_bridge_netfilter=False), Datagram("p", "b2", via=Via.SERVICE)
    past = (MoveGuest("p", "a1"), call, MoveGuest("p", "a-port"))
    assert not accepted.is_playable(after(*past, story=story), call)
    assert accepted.is_playable(after(*past, story=story), replace(call, source_port=Port.HIGH))
    assert accepted.is_playable(after(*past), call)


@pytest.mark.parametrize(("sender", "is_accepted"), [("b1", True), ("b2", True), ("c1", False)])
def test_a_service_hides_its_server_from_the_clients_whole_host(sender: str, is_accepted: bool) -> None:
    called = after(Connect("b1", "p", via=Via.SERVICE))
    assert accepted.may_overhear(called, accepted.Copy("c-bystander", sender, "p", ())) == is_accepted


def test_a_bystander_may_overhear_less_than_on_the_twin_but_not_more() -> None:
    flooded = frame("a-bystander", original_mac("a"), original_mac("b2"))
    assert bystanders.compare(after(), [flooded], []) is None
    assert bystanders.compare(after(), [flooded], [flooded, flooded]) == (
        "a-bystander overheard 1 frames for b2",
        "a-bystander overheard 2 frames for b2",
    )


@pytest.mark.parametrize(("bystander", "is_accepted"), [("a-bystander", True), ("b-bystander", False), ("a4", False)])
def test_only_the_plain_ports_beside_it_may_overhear_a_guest(bystander: str, is_accepted: bool) -> None:
    flooded = frame(bystander, mac_of("p", 1), original_mac("b2"))
    assert (bystanders.compare(after(), [], [flooded]) is None) == is_accepted


@pytest.mark.parametrize(
    ("rule", "is_avoided"), [(Rule(("a",)), True), (Rule(("a",), "tcp"), False), (Rule(("c",)), False)]
)
def test_only_udp_egress_to_its_host_lets_a_server_reach_a_newly_denied_outsider(rule: Rule, is_avoided: bool) -> None:
    denied = after(Datagram("x", "a1"), SetPolicy(Policy(ingress=(), egress=(rule,))))
    assert policy_limits.egress_to_a_host_includes_its_masqueraded_clients(denied, Push("a1")) == is_avoided
