"""Tests when a simulated TCP connection attempt succeeds, is refused, or times out."""

import random
from dataclasses import dataclass

import pytest

from core.config import Config, Recovered
from core.effects import Dial, Effect
from core.events import DialFailed, DialProgressed, DnsServerStarted, Event, LinkUp, Started
from core.facts.index import FactIndex
from core.health.problems import Problem
from core.types import HostPort, Instant
from crdt.fact import Origin
from crdt.store import Store
from sim.world.names import address_of, nat_address_of, peer_name
from sim.world.tcp_handshake import DIAL_TIMEOUT_US, HANDSHAKE_TIMEOUT_US
from sim.world.world import World

S = 1_000_000


class FakeReplica:
    """A fake replica that dials its configured targets and records its events."""

    def __init__(self, config: Config, recovered: Recovered, entropy: random.Random) -> None:
        self.store, self.facts, self.marks = Store(), FactIndex(Origin("", 0)), dict[str, int]()
        self.events: list[Event] = []
        self._targets = config.targets

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        if not isinstance(event, DnsServerStarted | DialProgressed):
            self.events.append(event)
        return [Dial(target) for target in self._targets] if isinstance(event, Started) else []


@dataclass
class Pair:
    world: World

    def events(self, index: int) -> list[Event]:
        replica = self.world.hosts[index].replica
        assert isinstance(replica, FakeReplica)
        return replica.events[1:]

    def dial(self) -> None:
        """Start host 0, which dials host 1."""
        self.world.start(self.world.hosts[0])


@pytest.fixture
def pair() -> Pair:
    configs = (
        Config(peer=peer_name(0), nickname="a", targets=(address_of(1),)),
        Config(peer=peer_name(1), nickname="b"),
    )
    world = World("1", configs, FakeReplica)
    world.start(world.hosts[1])
    return Pair(world)


def reason(pair: Pair) -> str:
    [event] = pair.events(0)
    assert isinstance(event, DialFailed)
    return event.reason


def test_successful_dial_reports_link_up_with_addresses_at_both_ends(pair: Pair) -> None:
    pair.dial()
    pair.world.run(S)
    [near], [far] = pair.events(0), pair.events(1)
    assert isinstance(near, LinkUp)
    assert (near.outbound, near.remote, near.target) == (True, HostPort(address_of(1), 6783), address_of(1))
    assert isinstance(far, LinkUp)
    assert (far.outbound, far.remote.host, far.target) == (False, address_of(0), None)
    assert far.remote.port >= 32_768


def test_dial_is_refused_immediately_if_no_agent_is_listening(pair: Pair) -> None:
    pair.world.crash(pair.world.hosts[1], power=False)
    pair.dial()
    pair.world.run(S)
    assert reason(pair) == "connection refused"


def test_dial_to_a_powered_off_host_times_out(pair: Pair) -> None:
    pair.world.crash(pair.world.hosts[1], power=True)
    pair.dial()
    pair.world.run(DIAL_TIMEOUT_US - 1)
    assert pair.events(0) == []
    pair.world.run(DIAL_TIMEOUT_US)
    assert reason(pair) == "connection timed out"


@pytest.mark.parametrize(("source", "target"), [(0, 1), (1, 0)])
def test_dial_times_out_if_either_direction_is_down(pair: Pair, source: int, target: int) -> None:
    pair.world.network.cut(source, target)
    pair.dial()
    pair.world.run(DIAL_TIMEOUT_US)
    assert reason(pair) == "connection timed out"
    assert pair.events(1) == []


def test_syn_retransmission_survives_a_short_link_failure(pair: Pair) -> None:
    pair.world.network.cut(0, 1)
    pair.dial()
    pair.world.run(S // 2)
    pair.world.network.heal()
    pair.world.run(2 * S)
    assert [type(event) for event in pair.events(0)] == [LinkUp]


def test_duplicated_handshake_packets_create_only_one_connection(pair: Pair) -> None:
    pair.world.network.change(0, 1, repeat_percent=100)
    pair.world.network.change(1, 0, repeat_percent=100)
    pair.dial()
    pair.world.run(10 * S)
    assert [type(event) for event in pair.events(0)] == [LinkUp]
    assert [type(event) for event in pair.events(1)] == [LinkUp]


def test_dial_to_a_host_behind_a_nat_times_out(pair: Pair) -> None:
    pair.world.network.put_behind_nat(1)
    pair.dial()
    pair.world.run(10 * S)
    assert reason(pair) == "connection timed out"


def test_connection_from_behind_a_nat_has_the_nat_source_address(pair: Pair) -> None:
    pair.world.network.put_behind_nat(0)
    pair.dial()
    pair.world.run(10 * S)
    [far] = pair.events(1)
    assert isinstance(far, LinkUp)
    assert far.remote.host == nat_address_of(0)


def over_a_slow_line(pair: Pair, *, has_password: bool) -> None:
    """Dial with a round trip of one second."""
    for source, target in ((0, 1), (1, 0)):
        pair.world.network.change(source, target, latency_us=S // 2, jitter_us=0)
        pair.world.hosts[source].given_keys = (b"secret" if has_password else None,)
    pair.dial()


@pytest.mark.parametrize(("has_password", "round_trips"), [(False, 2), (True, 3)])
def test_handshake_takes_its_round_trips_and_the_acceptor_finishes_first(
    pair: Pair, has_password: bool, round_trips: int
) -> None:
    over_a_slow_line(pair, has_password=has_password)
    for until_s, counts in ((round_trips - 0.6, (0, 0)), (round_trips - 0.1, (0, 1)), (round_trips + 0.1, (1, 1))):
        pair.world.run(int(until_s * S))
        assert (len(pair.events(0)), len(pair.events(1))) == counts


@pytest.mark.parametrize(("at_s", "is_guess"), [(0.7, False), (2.2, True)])
def test_listener_restart_during_the_handshake_fails_the_dial(pair: Pair, at_s: float, is_guess: bool) -> None:
    over_a_slow_line(pair, has_password=True)
    pair.world.run(int(at_s * S))
    pair.world.crash(pair.world.hosts[1], power=False)
    pair.world.start(pair.world.hosts[1])
    pair.world.run(20 * S)
    assert reason(pair).endswith("in the handshake")
    assert pair.events(0)[0].is_guess == is_guess
    assert pair.events(1) == []


def test_handshake_with_a_paused_agent_times_out(pair: Pair) -> None:
    pair.world.pause(pair.world.hosts[1], 60 * S)
    pair.dial()
    pair.world.run(HANDSHAKE_TIMEOUT_US + S)
    assert [event.code for event in pair.events(0)] == [Problem.HANDSHAKE_TIMEOUT]


def test_former_address_of_a_renumbered_host_leads_nowhere(pair: Pair) -> None:
    pair.world.network.addresses.renumber(1)
    pair.dial()
    pair.world.run(S)
    assert reason(pair) == "no route to host"


def test_dial_to_an_unknown_address_or_port_fails_with_no_route_to_host(pair: Pair) -> None:
    pair.world.hosts[0].config = Config(peer=peer_name(0), nickname="a", targets=("10.9.9.9", f"{address_of(1)}:99"))
    pair.dial()
    pair.world.run(S)
    assert [event.reason for event in pair.events(0) if isinstance(event, DialFailed)] == ["no route to host"] * 2
