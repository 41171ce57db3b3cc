"""Tests the simulated future release: current hosts must accept and relay the data that they do not understand."""

import msgpack
import pytest

from core.events import LinkDown, Received
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, parse
from core.protocol.messages import PROTOCOL_MAX, Hello
from core.replica import Replica
from crdt.fact import Change, Fact
from sim.actions import AllocateAddresses, Attach, Detach, Kill, Split, Start, Upgrade
from sim.scenario import HostSpec
from sim.world.names import NEXT, TODAY
from sim.world.releases import FIELD, MOOD_KIND, MOODS, RELEASES, VERSION, _with_extra_field, is_ahead
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

MIXED = (HostSpec("a", release=NEXT), HostSpec("b", (A,)), HostSpec("c", (B,), release=NEXT))
LINE = ((A, C), (C, A))
"""All traffic between the two hosts of the newer version passes through the host of the current version."""


def facts(network: SimulatedNetwork, holder: int, writer: int) -> list[Fact]:
    """Return the facts that `holder` has from the current incarnation of `writer`."""
    replica, author = network.world.hosts[holder].replica, network.world.hosts[writer].replica
    assert isinstance(replica, Replica)
    assert isinstance(author, Replica)
    stream = replica.store.stream(author.facts.me)
    assert stream is not None
    return list(stream.live())


def test_newer_version_publishes_unknown_fact_types_and_fields() -> None:
    network = SimulatedNetwork(MIXED, walls=LINE)
    network.perform(*(AllocateAddresses(A, (f"c{number}",)) for number in range(40)))
    network.wait(5_000)
    published = facts(network, A, A)
    assert any(fact.kind == MOOD_KIND for fact in published)
    assert len([fact for fact in published if fact.kind == MOOD_KIND]) < MOODS, "some of these facts have been deleted"
    assert all(is_ahead(fact) for fact in published)
    [record] = [fact for fact in published if fact.key == peer_key()]
    assert record.body is not None
    known = parse(record.kind, record.body)
    assert isinstance(known, PeerRecord)
    assert known.version == VERSION
    assert not any(is_ahead(fact) for fact in facts(network, B, B))


def test_facts_of_a_newer_version_are_replicated_byte_for_byte() -> None:
    network = SimulatedNetwork(MIXED, walls=LINE)
    network.perform(AllocateAddresses(A, tuple(f"c{number}" for number in range(40))))
    network.wait(5_000)
    assert facts(network, A, A) == facts(network, B, A) == facts(network, C, A)
    network.settle()


def test_both_versions_exchange_hellos_and_stay_connected() -> None:
    network = SimulatedNetwork(MIXED, walls=LINE)
    hellos = {event.message.protocol_max for event in network.events(B, Received) if isinstance(event.message, Hello)}
    assert hellos == {PROTOCOL_MAX + 1}
    network.wait(120_000)
    assert not any(network.events(host, LinkDown) for host in (A, B, C))
    assert network.links(B) == 2


def test_hello_survives_the_codecs_of_both_versions_unchanged() -> None:
    hello = Hello(1, 2, "p", "n", 1, 1, 6783, 0)
    assert RELEASES[NEXT].codec(hello) == RELEASES[TODAY].codec(hello) == hello


@pytest.mark.parametrize("writes_meanwhile", [True, False])
def test_upgrade_and_downgrade_keep_the_journal_and_unknown_facts(writes_meanwhile: bool) -> None:
    network = SimulatedNetwork()
    network.perform(Attach(B, "web"))
    network.wait(2_000)
    assert network.perform(Upgrade(B, NEXT), Start(B)) == [True, True]
    network.wait(10_000)
    if writes_meanwhile:
        network.perform(AllocateAddresses(B, tuple(f"c{number}" for number in range(20))))
        network.wait(5_000)
    assert any(is_ahead(fact) for fact in facts(network, B, B))
    assert network.perform(Upgrade(B, TODAY), Start(B)) == [True, True]
    network.wait(10_000)
    ahead = [fact for fact in facts(network, B, B) if is_ahead(fact)]
    assert ahead or not writes_meanwhile
    assert ahead == [fact for fact in facts(network, A, B) if is_ahead(fact)]
    network.perform(Detach(B, "web"), Kill(A), Start(A))
    network.settle()


def test_unknown_facts_survive_a_partition_and_a_restart_of_the_relay() -> None:
    network = SimulatedNetwork(MIXED, walls=LINE)
    network.perform(Split((C,)), AllocateAddresses(A, tuple(f"c{number}" for number in range(30))))
    network.wait(60_000)
    network.perform(Kill(B), Start(B))
    network.settle()
    assert facts(network, A, A) == facts(network, C, A)


def test_upgrade_to_the_same_or_an_unknown_release_is_skipped() -> None:
    network = SimulatedNetwork()
    assert network.perform(Upgrade(B, TODAY), Upgrade(B, "never"), Upgrade(B, NEXT), Upgrade(B, NEXT)) == [
        False,
        False,
        True,
        False,
    ]
    assert network.world.hosts[B].replica is None


def test_is_ahead_detects_only_unknown_fact_types_and_fields() -> None:
    assert is_ahead(Fact(1, "x", "mood.7", None))
    assert is_ahead(Fact(1, "x", "peer.1", b"\x81" + FIELD))
    assert not is_ahead(Fact(1, "x", "peer.1", b"\x81\xa4port\x01"))
    assert not is_ahead(Fact(1, "x", "peer.1", None))


@pytest.mark.parametrize("count", [14, 15, 16])
def test_a_record_with_many_fields_gets_the_extra_one(count: int) -> None:
    fields = {f"field{number}": number for number in range(count)}
    body = _with_extra_field(Change("x", "peer.1", msgpack.packb(fields)))
    assert list(msgpack.unpackb(body)) == ["hue", *fields]
    assert is_ahead(Fact(1, "x", "peer.1", body))
    assert _with_extra_field(Change("x", "peer.1", body)) is None
