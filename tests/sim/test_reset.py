"""Tests that `weave reset` succeeds only once another host has saved that this host has left, whatever it owned."""

from dataclasses import replace

import pytest

from core.effects import Answer, Ok, Refusal
from core.events import Leave, Received, RemovePeers
from core.facts.keys import home_key
from core.health.problems import Problem
from core.ipam.removal.receipts import Receipts
from core.protocol.messages import Need
from core.types import Instant
from core.views.departure_preview import DeparturePreview, removal_preview
from sim.actions import Attach, Cut, CutPower, Delay, Heal, HostIndex, Retire, Start
from sim.scenario import HostSpec
from tests.sim.operators import problems_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

SERVER, HOME = HostSpec("server"), HostSpec("home", (A,), behind_nat=True)
KINDS = {
    "owns addresses": ((SERVER, HOME), "seed"),
    "owns no address": ((replace(SERVER, among=(A,)), replace(HOME, among=(A,))), "seed"),
    "has no ring": ((SERVER, HOME), "consensus"),
    "allocates nothing": ((replace(SERVER, among=(A,)), replace(HOME, universe="none")), "seed"),
}
every_kind = pytest.mark.parametrize("kind", KINDS)


def network_of(kind: str) -> SimulatedNetwork:
    hosts, ring = KINDS[kind]
    network = SimulatedNetwork(hosts, ring=ring, kernels=False, allow=("two-rings",))
    network.wait(40_000)
    network.clear_history()
    return network


def reset(network: SimulatedNetwork, host: HostIndex) -> None:
    """Reset a host for good. Unlike `Retire`, this needs no ring."""
    network.simulation.retired.add(host)
    network.simulation.command(network.world.hosts[host], "", "reset", Leave())


def replies(network: SimulatedNetwork, host: HostIndex) -> list[Ok | Refusal]:
    effects = (effect for _, index, _, effects in network.history if index == host for effect in effects)
    return [effect.reply for effect in effects if isinstance(effect, Answer)]


def await_reply(network: SimulatedNetwork, host: HostIndex) -> Ok | Refusal:
    for _ in range(6_000):
        if replies(network, host):
            break
        network.wait(10)
    (reply,) = replies(network, host)
    return reply


def is_anyone_missed(network: SimulatedNetwork) -> bool:
    return any(problem.kind == Problem.PEER_UNREACHABLE for problem in problems_of(network, A))


def is_member_on_disk(network: SimulatedNetwork, host: HostIndex) -> bool:
    """Return whether the server's disk, without its cache, lists a host as a member."""
    synced = network.world.hosts[A].disk.synced
    (origin,) = synced.incarnations(network.world.hosts[host].config.peer)
    return any(fact.key == home_key() for fact in synced.stream(origin).live())


def slow_down(network: SimulatedNetwork) -> None:
    network.perform(Delay(A, B, 900_000, 0, 0), Delay(B, A, 900_000, 0, 0))


@every_kind
@pytest.mark.parametrize("is_slow", [False, True])
def test_a_power_failure_of_the_other_host_does_not_undo_a_reset(kind: str, is_slow: bool) -> None:
    network = network_of(kind)
    if is_slow:
        slow_down(network)
    reset(network, B)
    assert await_reply(network, B) == Ok("")
    assert not is_member_on_disk(network, B)
    network.perform(CutPower(A), Start(A))
    network.wait(90_000)
    assert not is_anyone_missed(network)


@every_kind
def test_a_neighbour_that_knows_no_receipts_has_the_last_facts(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Receipts, "_asks_for_receipt", lambda *_: False)
    network = network_of(kind)
    slow_down(network)
    reset(network, B)
    assert await_reply(network, B) == Ok("")
    if kind == "owns addresses":
        network.perform(CutPower(A), Start(A))
    network.wait(90_000)
    assert not is_anyone_missed(network)


@every_kind
def test_an_unconfirmed_reset_fails_and_can_be_repeated(kind: str) -> None:
    network = network_of(kind)
    network.perform(Cut(B, A))
    network.simulation.operate(network.world.hosts[B], Leave())
    reply = await_reply(network, B)
    assert isinstance(reply, Refusal)
    assert reply.why.startswith("no peer has confirmed")
    network.perform(Heal())
    network.wait(60_000)
    network.clear_history()
    reset(network, B)
    assert await_reply(network, B) == Ok("")


@every_kind
def test_an_isolated_host_is_refused_and_told_what_force_destroys(kind: str) -> None:
    network = network_of(kind)
    network.perform(CutPower(A))
    network.wait(90_000)
    network.simulation.operate(network.world.hosts[B], Leave())
    reply = await_reply(network, B)
    assert isinstance(reply, Refusal)
    (line,) = reply.why.splitlines()
    assert line.startswith("no peer is reachable")
    assert line.endswith("that reset disconnects this host's containers and deletes its state")


@every_kind
def test_the_last_host_needs_no_confirmation(kind: str) -> None:
    network = network_of(kind)
    reset(network, B)
    assert await_reply(network, B) == Ok("")
    network.simulation.operate(network.world.hosts[A], Leave())
    assert await_reply(network, A) == Ok("")


def test_the_last_two_hosts_can_leave_at_once() -> None:
    network = network_of("has no ring")
    for host in network.world.hosts:
        network.simulation.operate(host, Leave())
    assert [await_reply(network, host) for host in (A, B)] == [Ok(""), Ok("")]


def test_two_leaving_hosts_do_not_confirm_for_each_other() -> None:
    network = SimulatedNetwork((SERVER, HostSpec("b", (A,)), HostSpec("c", (A, B))), ring="consensus", kernels=False)
    network.wait(40_000)
    network.perform(Cut(B, A), Cut(C, A))
    for host in (B, C):
        network.simulation.operate(network.world.hosts[host], Leave())
    assert [type(await_reply(network, host)) for host in (B, C)] == [Refusal, Refusal]


def test_a_host_whose_own_reset_has_begun_issues_no_receipt() -> None:
    hosts = (SERVER, HostSpec("b", (A,)), HostSpec("c", (A, B)))
    network = SimulatedNetwork(tuple(replace(host, among=(A, C)) for host in hosts), kernels=False)
    network.wait(40_000)
    network.perform(Cut(B, A), Cut(C, A))
    for host in (C, B):
        network.simulation.operate(network.world.hosts[host], Leave())
    network.wait(5_000)
    assert replies(network, B) == []


def test_repeated_requests_cost_a_neighbour_one_write() -> None:
    network = network_of("has no ring")
    network.simulation.operate(network.world.hosts[B], Leave())
    await_reply(network, B)
    request = [event for event in network.events(A, Received) if isinstance(event.message, Need)][-1]
    network.wait(1_000)
    server = network.world.hosts[A]
    before = server.replica.store.seq(server.replica.facts.me)
    for number in range(5):
        network.world.later(server, 1 + number * 50_000, request)
    network.wait(1_000)
    assert server.replica.store.seq(server.replica.facts.me) == before + 1


def test_rmpeer_does_not_ask_for_the_start_of_a_host_that_has_left() -> None:
    network = SimulatedNetwork((SERVER, HostSpec("b", (A,)), HostSpec("c", (A,))))
    network.perform(Attach(A, "one"))
    network.wait(20_000)
    network.perform(Retire(C))
    network.wait(20_000)
    network.perform(Retire(B, with_reset=False))
    network.wait(120_000)
    network.clear_history()
    network.simulation.operate(network.world.hosts[A], RemovePeers(("b",), False))
    reply = await_reply(network, A)
    assert isinstance(reply, Refusal)
    assert "c has left with 'weave reset'" in reply.why
    assert "start" not in reply.why.lower()
    assert reply.why.endswith("'weave rmpeer b c'")
    network.clear_history()
    network.simulation.operate(network.world.hosts[A], RemovePeers(("b", "c"), False))
    assert isinstance(await_reply(network, A), Ok)


@pytest.mark.parametrize("ephemeral", [A, B], ids=["the absent host", "the leaving host"])
def test_an_isolated_host_may_leave_if_either_side_is_ephemeral(ephemeral: HostIndex) -> None:
    hosts = [SERVER, HOME]
    hosts[ephemeral] = replace(hosts[ephemeral], ephemeral_ms=3_600_000)
    network = SimulatedNetwork(tuple(hosts), ring="consensus", kernels=False)
    network.wait(40_000)
    network.perform(CutPower(A))
    network.wait(90_000)
    network.clear_history()
    network.simulation.operate(network.world.hosts[B], Leave())
    assert await_reply(network, B) == Ok("")


def test_the_last_host_does_not_wait_for_a_removed_one() -> None:
    network = network_of("owns addresses")
    network.perform(Retire(B, with_reset=False))
    network.wait(120_000)
    for command in (RemovePeers(("home",), False), Leave()):
        network.clear_history()
        network.simulation.operate(network.world.hosts[A], command)
        assert isinstance(await_reply(network, A), Ok)


def test_the_preview_of_a_removal_names_the_voters_that_are_absent() -> None:
    network = SimulatedNetwork((SERVER, HostSpec("b", (A,)), HostSpec("c", (A,))), kernels=False)
    network.wait(20_000)
    network.perform(CutPower(B), CutPower(C))
    network.wait(120_000)
    snapshot = network.world.hosts[A].replica.snapshot(Instant(0, 0))
    alone, together = removal_preview(snapshot, ("b",)), removal_preview(snapshot, ("b", "c"))
    assert isinstance(alone, DeparturePreview)
    assert isinstance(together, DeparturePreview)
    assert alone.obstacle == "these unreachable hosts must respond, unless you remove them too: c"
    assert together.obstacle == ""
