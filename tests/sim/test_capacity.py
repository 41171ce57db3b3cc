"""Tests a network at its limit of hosts: new hosts are refused with a reason, and every journal stays readable."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.storage.journal_file import JournalFile
from core.config import Config, Recovered
from core.effects import Persist, Send
from core.events import LinkUp, Received, Started
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.health.problems import Problem
from core.protocol.messages import Buckets, Deltas, Have, Hello, Need
from core.protocol.wire import decode, encode
from core.replica import Replica
from core.types import HostPort, Instant, LinkId, PeerName, Ticket
from core.views.problem_list import list_problems
from core.views.status import Status
from crdt.fact import STORE_ORIGINS_MAX, Delta, Origin
from crdt.store import Store
from sim.action import HostIndex
from sim.actions import AllocateAddresses, ConnectTo, Heal, Kill, Split, Start
from sim.run import Run
from sim.scenario import HostSpec, Scenario
from sim.world.host import ReplicaLike
from sim.world.names import peer_name

pytestmark = pytest.mark.system
LIMIT = 5
LIMIT_OF_0_7_0 = 4096
ME, LINK, AT = PeerName("7e:00:00:00:00:01"), LinkId(1), Instant(0, 0)
CONFIG = Config(ME, "me", datapath=False, discovery=False)
EMPTY = Store().digest.buckets


def network(started: int) -> Run:
    """Return a network whose limit is `LIMIT`, with two more machines than that."""
    first = (HostIndex(0),)
    hosts = tuple(HostSpec(f"h{n}", first[:n], starts=n < started, among=first) for n in range(LIMIT + 2))
    run = Run(Scenario("full", hosts, "10.32.0.0/16", "seed", 3_600_000, kernels=False))
    for host in run.world.hosts:
        host.config = replace(host.config, hosts_max=LIMIT)
    run.until(20_000)
    return run


def status_of(run: Run, index: int) -> Status:
    replica = run.world.hosts[index].replica
    assert isinstance(replica, Replica)
    return replica.describe(run.world.hosts[index].clock.at(run.world.now_us))


def test_doctor_warns_before_the_network_is_full() -> None:
    assert not list_problems(status_of(network(LIMIT - 2), 0))
    status = status_of(network(LIMIT - 1), 0)
    assert [problem.code for problem in list_problems(status)] == [Problem.NEARLY_FULL]
    assert not status.alarms


def test_host_beyond_the_limit_is_refused_across_restarts_and_both_sides_raise_an_alarm() -> None:
    run, late = network(LIMIT), HostIndex(LIMIT)
    for attempt in (1, 2):
        for action in (
            Kill(late),
            Start(late),
            AllocateAddresses(late, (f"c{attempt}",)),
            AllocateAddresses(HostIndex(1), (f"d{attempt}",)),
        ):
            run.simulation.apply(action)
        run.until(attempt * 200_000)
        assert run.simulation.expected.refusals == {"take": attempt}
        assert run.simulation.expected.done == {"take": attempt}
        assert any(alarm.startswith("this host cannot join") for alarm in status_of(run, late).alarms)
        assert any(alarm.startswith("the network is full") for alarm in status_of(run, 0).alarms)
        assert status_of(run, 0).origins == LIMIT


def test_hosts_that_take_the_last_place_on_both_sides_of_a_partition_are_both_admitted() -> None:
    run, here, there = network(LIMIT - 1), HostIndex(LIMIT - 1), HostIndex(LIMIT)
    for action in (Split((HostIndex(1), there)), Start(here), Start(there), ConnectTo(there, HostIndex(1))):
        run.simulation.apply(action)
    run.until(100_000)
    run.simulation.apply(Heal())
    run.until(200_000)
    assert status_of(run, 0).origins == LIMIT + 1
    assert len({status_of(run, index).digest for index in range(LIMIT + 1)}) == 1


def streams(count: int) -> tuple[Delta, ...]:
    record = [put(peer_key(), PeerRecord("other", "0.7.0", 6783, 0))]
    return tuple(Store().write(Origin(peer_name(index), 1), record) for index in range(count))


def connect(replica: ReplicaLike) -> None:
    replica.apply(LinkUp(LINK, False, HostPort("10.0.0.1", 40_000), None), AT)
    replica.apply(Received(LINK, Hello(1, 2, peer_name(0), "other", 1, 1, 6783, 1)), AT)


@pytest.mark.parametrize("others", [LIMIT_OF_0_7_0 - 1, LIMIT_OF_0_7_0])
def test_journal_that_0_7_0_wrote_at_or_beyond_its_limit_opens_whole(others: int, tmp_path: Path) -> None:
    opened = JournalFile.open(tmp_path / "journal.db", ME, wall_ms=0)
    own = Store().write(opened.recovered.origin, [put(peer_key(), PeerRecord("me", "0.7.0", 6783, 0))])
    assert opened.file.commit([Persist(Ticket(1), (own, *streams(others)), (), True)]) == [None]
    opened.file.close()

    reopened = JournalFile.open(tmp_path / "journal.db", ME, wall_ms=0)
    reopened.file.close()
    assert reopened.notes == ()
    assert reopened.recovered.origin == opened.recovered.origin
    replica = Replica(CONFIG, reopened.recovered, random.Random(0))
    replica.apply(Started(), AT)
    assert replica.store.count == others + 1
    assert replica.mesh.in_sync
    connect(replica)
    sent = [e.message for e in replica.apply(Received(LINK, Buckets(EMPTY, True)), AT) if isinstance(e, Send)]
    haves = [message for message in map(decode, map(encode, sent)) if isinstance(message, Have)]
    assert sum(len(have.heads) for have in haves) == others + 1


def test_flood_of_streams_is_neither_stored_nor_requested() -> None:
    *held, extra = streams(STORE_ORIGINS_MAX + 1)
    replica = Replica(CONFIG, Recovered(Origin(ME, 1), tuple(held)), random.Random(0))
    replica.apply(Started(), AT)
    connect(replica)
    effects = replica.apply(Received(LINK, Have(((extra.origin, 1),))), AT)
    assert not any(isinstance(effect, Send) and isinstance(effect.message, Need) for effect in effects)
    replica.apply(Received(LINK, Deltas((extra,))), AT)
    assert replica.store.count == STORE_ORIGINS_MAX
    assert replica.mesh.sessions.links
