"""Tests the forwarding of control messages between hosts that are not neighbours."""

from core.effects import Send
from core.events import LinkDown
from core.facts.keys import link_key, peer_key
from core.facts.types import LinkRecord, PeerRecord, put
from core.mesh.routing.topology import TIMER
from core.protocol.messages import Deltas, Routed, SpaceRefused
from core.protocol.wire import TTL_MAX
from core.types import Address, LinkId, PeerName
from crdt.fact import Origin
from crdt.stream import Stream
from tests.unit.core.contexts import link_to
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, of

BODY = SpaceRefused(Address(0), Address(8), "full")


def relay_of(message: Routed) -> list[Send]:
    """Return what a host with two neighbours forwards when the lower one sends it a message."""
    host = Playbook()
    host.start()
    for number, peer in ((1, LOW), (2, HIGH)):
        host.session(number, peer)
        facts = [put(peer_key(), PeerRecord("peer", "1", 6783, 0)), link_to(ME)]
        host.hears(number, Deltas((Stream.empty(Origin(peer, 1)).append(facts).delta(0),)))
    host.advance(5_000)
    host.fire_timer(TIMER)
    return [send for send in of(host.hears(1, message), Send) if isinstance(send.message, Routed)]


def test_message_is_forwarded_with_a_lower_ttl() -> None:
    assert relay_of(Routed(LOW, HIGH, 1, BODY)) == [Send(LinkId(2), Routed(LOW, HIGH, 0, BODY))]


def test_message_is_dropped_when_its_ttl_has_expired_or_there_is_no_route() -> None:
    assert relay_of(Routed(LOW, HIGH, 0, BODY)) == []
    assert relay_of(Routed(LOW, PeerName("02:00:00:00:00:0f"), 1, BODY)) == []


def triangle_with_a_held_link(*, has_data_path: bool = True) -> Playbook:
    """Return a host whose connection to `HIGH` has just closed, while `LOW` is still connected to both.

    `has_data_path` is whether frames pass between the two neighbours.
    """
    host = Playbook()
    host.start()
    for number, peer, other in ((1, LOW, HIGH), (2, HIGH, LOW)):
        host.session(number, peer)
        link = put(link_key(other), LinkRecord("10.0.0.9:6783", True, has_data_path, "fastdp"))
        facts = [put(peer_key(), PeerRecord("peer", "1", 6783, 0)), link_to(ME), link]
        host.hears(number, Deltas((Stream.empty(Origin(peer, 1)).append(facts).delta(0),)))
    host.advance(5_000)
    host.fire_timer(TIMER)
    host.happens(LinkDown(LinkId(2), "connection reset"))
    return host


def test_own_message_goes_around_a_held_link() -> None:
    host = triangle_with_a_held_link()
    assert host.replica.mesh.topology.message_hops[HIGH] == HIGH
    assert host.replica.mesh.send_to(HIGH, BODY)


def test_detour_may_use_a_link_without_a_data_path() -> None:
    assert triangle_with_a_held_link(has_data_path=False).replica.mesh.send_to(HIGH, BODY)


def test_forwarded_message_takes_no_detour_because_it_could_loop() -> None:
    effects = triangle_with_a_held_link().hears(1, Routed(LOW, HIGH, TTL_MAX, BODY))
    assert [send for send in of(effects, Send) if isinstance(send.message, Routed)] == []


def test_own_message_that_has_come_back_takes_no_second_detour() -> None:
    effects = triangle_with_a_held_link().hears(1, Routed(ME, HIGH, 5, BODY))
    assert [send for send in of(effects, Send) if isinstance(send.message, Routed)] == []
