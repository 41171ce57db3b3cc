"""Tests the counters of `GossipMetrics`."""

from core.events import Received
from core.facts.causes import reason_of
from core.facts.keys import address_key
from core.facts.types import AddressRecord, put
from core.protocol.messages import Deltas, Heartbeat
from core.protocol.wire import encode
from core.types import Address, LinkId
from crdt.fact import Delta, Origin
from crdt.store import Store
from sim.gossip_metrics import LENGTH_SIZE, GossipMetrics
from sim.large_network import LargeNetwork
from sim.world.names import peer_name


def written(name: str) -> Delta:
    """Return the delta that the first host publishes when it allocates an address to a container."""
    change = put(address_key(name, Address(5)), AddressRecord(5, 120, reason_of("allocate"), 0))
    return Store().write(Origin(peer_name(0), 99), [change])


def test_messages_and_their_bytes_are_counted() -> None:
    network = LargeNetwork(2)
    metrics = GossipMetrics(network.world, counts_bytes=True)
    metrics.sent(network.world.hosts[0], Heartbeat())
    metrics.sent(network.world.hosts[0], Heartbeat())
    assert metrics.messages == {"Heartbeat": 2}
    assert metrics.size == 2 * (len(encode(Heartbeat())) + LENGTH_SIZE)
    metrics.reset()
    assert metrics.size == 0


def test_write_is_tracked_until_each_host_stores_it_and_every_copy_is_counted() -> None:
    network = LargeNetwork(3, static_links=3)
    network.start_in_turn()
    writer, receiver, _ = network.world.hosts
    metrics = GossipMetrics(network.world, counts_bytes=False)
    metrics.begin_write("w0", writer)
    assert metrics.missing == 2
    delta = written("w0")
    message = Deltas((delta, written("somebody else")))
    for _ in range(2):
        metrics.sent(writer, message)
        metrics.applied(receiver, Received(LinkId(1), message), ())
    assert metrics.missing == 2, "the host has received the write, but has not stored it"
    assert receiver.replica is not None
    receiver.replica.store.join(delta)
    network.world.run(network.world.now_us + 30_000)
    for _ in range(2):
        metrics.applied(receiver, Received(LinkId(1), message), ())
    assert (metrics.missing, metrics.copies, list(metrics.delays_us)) == (1, 2, [30_000])
    assert metrics.delay_ms(50) == metrics.delay_ms(100) == 30
