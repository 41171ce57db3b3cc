"""Tests reconnecting to lost peers: retries back off, but happen at once when gossip shows that a peer is alive."""

from itertools import pairwise

import pytest

from core.effects import Answer, Dial
from core.events import CommandReceived, Connect, DialFailed, DialProgressed, DialStage, Forget, LinkUp
from core.facts.keys import home_key, link_key, peer_key
from core.facts.types import HomeRecord, LinkRecord, PeerRecord, put
from core.mesh.connections.dial_attempts import RECONNECT_PEERS_MAX, RECONNECT_WAIT_MS, WAIT_MAX_MS
from core.mesh.connections.dialler import (
    DIAL_INTERVAL_MS,
    EARLY_DIAL_MS,
    LOST_MS,
    LOST_WAIT_MS,
    REDIAL_MS,
    RETRY,
    STALE_MS,
    WAIT_MIN_MS,
)
from core.mesh.connections.operator_splits import DECIDE
from core.protocol.messages import Deltas, Digest, Have, Need
from core.types import HostPort, LinkId, PeerName, RequestId
from crdt.fact import Change, Origin
from crdt.store import Store
from tests.unit.core.mesh.connections.peers import PEER_ADDRESS
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, config, hello, of, sent


class RemotePeer:
    """The facts of the peer at `PEER_ADDRESS`, as relayed by its neighbours."""

    def __init__(self) -> None:
        self._store = Store()

    def gossip_to(self, host: Playbook) -> None:
        """Deliver a new fact from the peer through another neighbour."""
        origin = Origin(HIGH, 1)
        delta = self._store.write(origin, [Change("future", "future.1", b"x")])
        needs = sent(host.hears(2, Have(((origin, delta.head.seq),))), Need)
        host.hears(2, Deltas((self._store.delta_for(origin, needs[0].known[0][1]),)))


def host_with_a_lost_peer(*, ago_ms: int = LOST_MS) -> Playbook:
    """Return a host that lost its session with a peer `ago_ms` ago, and still has another neighbour."""
    host = Playbook(config(targets=(PEER_ADDRESS,)))
    host.start()
    host.happens(LinkUp(LinkId(1), True, HostPort(PEER_ADDRESS, 6783), PEER_ADDRESS))
    host.hears(1, hello(HIGH))
    host.link(2, host="10.0.0.1")
    host.hears(2, hello(LOW))
    host.advance(60_000)
    host.link_down(1)
    host.advance(ago_ms)
    if ago_ms:
        host.fire_timer(RETRY)
        host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    return host


def next_dial_in_ms(host: Playbook) -> int:
    """Advance the clock to the next connection attempt, and return the elapsed time."""
    start_ms = host.now_ms
    for _ in range(1_000):
        host.advance(50)
        if of(host.fire_timer(RETRY), Dial):
            return host.now_ms - start_ms
    raise AssertionError("the peer is never dialled again")


def test_reconnect_attempts_to_a_lost_peer_back_off() -> None:
    host = host_with_a_lost_peer()
    waits = []
    for _ in range(6):
        waits.append(next_dial_in_ms(host))
        host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    assert waits[0] >= WAIT_MIN_MS // 2
    assert sum(waits[3:]) > 2 * sum(waits[:3])


def test_recently_lost_peer_is_dialled_about_once_a_second() -> None:
    host = host_with_a_lost_peer(ago_ms=0)
    for _ in range(20):
        assert next_dial_in_ms(host) <= LOST_WAIT_MS * 3 // 2 + 50
        host.happens(DialFailed(PEER_ADDRESS, "no route to host"))


def test_hanging_dial_to_a_recently_lost_peer_is_restarted() -> None:
    host = host_with_a_lost_peer(ago_ms=0)
    next_dial_in_ms(host)
    for _ in range(5):
        assert REDIAL_MS <= next_dial_in_ms(host) <= REDIAL_MS + 50
    assert host.replica.marks["dialler.called-anew"] == 5


@pytest.mark.parametrize("stage", [DialStage.LOOKUP, DialStage.HANDSHAKE])
def test_neither_a_timer_nor_gossip_cancels_a_lookup_or_a_handshake(stage: DialStage) -> None:
    host, remote = host_with_a_lost_peer(ago_ms=0), RemotePeer()
    next_dial_in_ms(host)
    host.happens(DialProgressed(PEER_ADDRESS, stage))
    for _ in range(20):
        host.advance(500)
        remote.gossip_to(host)
        assert not of(host.fire_timer(RETRY), Dial)


def test_each_address_of_a_name_gets_the_full_time_for_its_syn() -> None:
    host = host_with_a_lost_peer(ago_ms=0)
    next_dial_in_ms(host)
    for stage, for_ms in ((DialStage.LOOKUP, 5_000), (DialStage.CONNECT, 1_500), (DialStage.CONNECT, 0)):
        host.happens(DialProgressed(PEER_ADDRESS, stage))
        host.advance(for_ms)
        assert not of(host.fire_timer(RETRY), Dial)
    assert REDIAL_MS <= next_dial_in_ms(host) <= REDIAL_MS + 50


def test_gossip_from_a_lost_peer_triggers_an_immediate_reconnect() -> None:
    host, remote = host_with_a_lost_peer(), RemotePeer()
    for _ in range(6):
        next_dial_in_ms(host)
        host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    remote.gossip_to(host)
    assert next_dial_in_ms(host) <= EARLY_DIAL_MS + 50


def test_gossip_does_not_bypass_the_backoff_twice_in_a_row() -> None:
    host, remote = host_with_a_lost_peer(), RemotePeer()
    for _ in range(6):
        next_dial_in_ms(host)
        host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    remote.gossip_to(host)
    next_dial_in_ms(host)
    host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    remote.gossip_to(host)
    assert next_dial_in_ms(host) > WAIT_MIN_MS, "the peer is alive, but not directly reachable"
    host.happens(DialFailed(PEER_ADDRESS, "connection timed out"))
    remote.gossip_to(host)
    assert next_dial_in_ms(host) <= EARLY_DIAL_MS + 50, "after a scheduled dial, gossip bypasses the backoff again"


def longest_wait_ms(target_count: int) -> int:
    """Return the longest retry interval when this many targets never respond."""
    targets = tuple(f"10.1.0.{number}" for number in range(target_count))
    host = Playbook(config(targets=targets))
    for dial in of(host.start(), Dial):
        host.happens(DialFailed(dial.target, "connection timed out"))
    dialled_ms, longest_ms = {}, 0
    until_ms = host.now_ms + 3_600_000
    while host.now_ms < until_ms:
        host.advance(500)
        for dial in of(host.fire_timer(RETRY), Dial):
            longest_ms = max(longest_ms, host.now_ms - dialled_ms.get(dial.target, host.now_ms))
            dialled_ms[dial.target] = host.now_ms
            host.happens(DialFailed(dial.target, "connection timed out"))
    return longest_ms


def test_maximum_backoff_grows_with_the_number_of_unreachable_targets() -> None:
    assert longest_wait_ms(1) <= DIAL_INTERVAL_MS * 3 // 2 + 500
    assert DIAL_INTERVAL_MS * 2 <= longest_wait_ms(4) <= DIAL_INTERVAL_MS * 6 + 500
    assert longest_wait_ms(30) <= WAIT_MAX_MS * 3 // 2 + 500


def dial_times_ms(answered: int, silent: int) -> dict[str, list[int]]:
    """Return when each target is dialled in five minutes, long after the first `answered` ones were lost."""
    targets = tuple(f"10.1.0.{number}" for number in range(1, answered + silent + 1))
    host = Playbook(config(targets=targets))
    host.start()
    for link, target in enumerate(targets[:answered], 1):
        host.happens(LinkUp(LinkId(link), True, HostPort(target, 6783), target))
        host.hears(link, hello(PeerName(f"02:00:00:00:01:{link:02x}")))
        host.link_down(link)
    for target in targets[answered:]:
        host.happens(DialFailed(target, "connection timed out"))
    times: dict[str, list[int]] = {target: [] for target in targets}
    for tick in range(1_200):
        host.advance(500)
        dials = list(of(host.fire_timer(RETRY), Dial))
        for dial in dials:
            times[dial.target] += [host.now_ms] if tick >= 600 else []
            dials += of(host.happens(DialFailed(dial.target, "connection timed out")), Dial)
    return times


def test_targets_that_never_answered_do_not_slow_those_that_did() -> None:
    for times in list(dial_times_ms(RECONNECT_PEERS_MAX, 20).values())[:RECONNECT_PEERS_MAX]:
        assert max(later - earlier for earlier, later in pairwise(times)) <= RECONNECT_WAIT_MS * 3 // 2 + 500


def test_total_rate_of_dials_to_lost_peers_is_bounded() -> None:
    assert sum(map(len, dial_times_ms(30, 0).values())) < 300, "fewer than one a second"


def test_stale_pending_dial_is_restarted_when_gossip_from_the_peer_arrives() -> None:
    host, remote = host_with_a_lost_peer(), RemotePeer()
    next_dial_in_ms(host)
    host.advance(STALE_MS)
    remote.gossip_to(host)
    assert next_dial_in_ms(host) <= EARLY_DIAL_MS + 50


def test_recent_pending_dial_is_not_restarted_by_gossip() -> None:
    host, remote = host_with_a_lost_peer(), RemotePeer()
    next_dial_in_ms(host)
    host.advance(STALE_MS - 100)
    remote.gossip_to(host)
    for _ in range(20):
        host.advance(50)
        assert not of(host.fire_timer(RETRY), Dial)


def dials_by_discovery(*addresses: str) -> tuple[Playbook, list[str]]:
    """Receive gossip that other hosts have links to a peer at these addresses; return the host and its dials."""
    host = Playbook(config())
    host.start()
    host.session(1, LOW, host="10.0.0.1")
    deltas = [Store().write(Origin(HIGH, 1), [put(peer_key(), PeerRecord("n9", "", 6783, 0))])]
    for number, address in enumerate(addresses, 1):
        link = put(link_key(HIGH), LinkRecord(address, True, True, ""))
        deltas.append(Store().write(Origin(f"02:00:00:00:01:0{number}", 1), [link]))
    effects = host.hears(1, Deltas(tuple(deltas)))
    host.advance(1_000)
    return host, [dial.target for dial in of([*effects, *host.fire_timer("mesh/routes")], Dial)]


def test_a_peer_is_discovered_at_its_ipv6_address() -> None:
    assert dials_by_discovery("[fd00::9]:40000")[1] == ["[fd00::9]:6783"]


def test_an_address_with_an_ipv6_zone_is_not_discovered() -> None:
    assert dials_by_discovery("[fe80::9%2]:40000")[1] == []


def test_ipv6_addresses_are_dialled_only_when_no_ipv4_address_answers() -> None:
    host, dialled = dials_by_discovery("[fd00::9]:40000", "10.0.0.9:40000")
    assert dialled == ["10.0.0.9:6783"]
    assert not of(host.fire_timer(RETRY), Dial)
    failed = host.happens(DialFailed("10.0.0.9:6783", "connection timed out"))
    assert [dial.target for dial in of(failed, Dial)] == ["[fd00::9]:6783"]


@pytest.mark.parametrize(("address", "dialled"), [("10.0.0.77:40000", ["10.0.0.77:6783"]), ("10.0.0.9:40001", [])])
def test_peer_is_discovered_at_its_new_address_although_the_graph_is_the_same(address: str, dialled: list[str]) -> None:
    host, store = Playbook(config()), Store()
    host.start()
    host.session(1, LOW, host="10.0.0.1")
    identity = store.write(Origin(HIGH, 1), [put(peer_key(), PeerRecord("n9", "", 6783, 0))])
    host.hears(1, Deltas((identity,)))

    def dials_after_report(seen_at: str) -> list[str]:
        link = store.write(Origin(LOW, 1), [put(link_key(HIGH), LinkRecord(seen_at, False, True, ""))])
        effects = host.hears(1, Deltas((link,)))
        host.advance(1_000)
        return [dial.target for dial in of([*effects, *host.fire_timer("mesh/routes")], Dial)]

    assert dials_after_report("10.0.0.9:40000") == ["10.0.0.9:6783"]
    assert dials_after_report(address) == dialled


def test_a_target_with_an_ipv6_address_is_recognised_however_it_is_written() -> None:
    for target in ("FD00:0::9", "[fd00::9]", "[fd00::9]:6783"):
        host = Playbook(config(targets=(target,)))
        host.start()
        host.happens(DialFailed(target, "connection refused"))
        host.session(1, HIGH, host="fd00::9")
        host.advance(WAIT_MAX_MS)
        assert not of(host.fire_timer(RETRY), Dial), target
        assert [connection.address for connection in host.replica.mesh.describe().connections] == ["[fd00::9]:6783"]


INDIRECT = PeerName("02:00:00:00:00:0b")
"""A peer on the same side of the network as `HIGH`."""


def host_between_two_networks(**changes: object) -> Playbook:
    """Return a host that has dialled `HIGH` in another network, and knows the other peers there."""
    host = Playbook(config(targets=(PEER_ADDRESS,), **changes))
    host.start()
    host.happens(LinkUp(LinkId(1), True, HostPort(PEER_ADDRESS, 6783), PEER_ADDRESS))
    host.hears(1, hello(HIGH))
    facts = {
        HIGH: [
            put(peer_key(), PeerRecord("n9", "", 6783, 0)),
            put(home_key(), HomeRecord("", "")),
            put(link_key(ME), LinkRecord("10.0.0.5:40000", False, True, "")),
            put(link_key(INDIRECT), LinkRecord("10.0.0.11:6783", True, True, "")),
        ],
        INDIRECT: [
            put(peer_key(), PeerRecord("nb", "", 6783, 0)),
            put(home_key(), HomeRecord("", "")),
            put(link_key(HIGH), LinkRecord(f"{PEER_ADDRESS}:6783", False, True, "")),
        ],
    }
    host.hears(1, Deltas(tuple(Store().write(Origin(peer, 1), changes) for peer, changes in facts.items())))
    return host


def dialled_in_an_hour(host: Playbook) -> set[str]:
    """Return the targets that the host dials in an hour in which none responds."""
    dialled = set()
    # A dial to this address may already be pending.
    effects = host.happens(DialFailed("10.0.0.11:6783", "connection timed out"))
    for _ in range(1_800):
        for name in (RETRY, "mesh/routes", f"mesh/hold/{HIGH}"):
            effects += host.fire_timer(name)
        while dials := of(effects, Dial):
            dialled |= {dial.target for dial in dials}
            effects = [effect for dial in dials for effect in host.happens(DialFailed(dial.target, "no route to host"))]
        host.advance(2_000)
    return dialled


def test_planning_the_first_dials_does_not_make_a_host_count_as_in_sync() -> None:
    host = Playbook(config(targets=(PEER_ADDRESS,)))
    host.start()
    assert not host.replica.mesh.in_sync


def test_all_peers_behind_a_lost_connection_are_dialled() -> None:
    host = host_between_two_networks()
    host.link_down(1)
    assert dialled_in_an_hour(host) == {PEER_ADDRESS, f"{PEER_ADDRESS}:6783", "10.0.0.11:6783"}


def test_connect_after_forget_restores_dialling_and_discovery() -> None:
    for target in (PEER_ADDRESS, f"{PEER_ADDRESS}:6783"):
        host = host_between_two_networks()
        host.happens(CommandReceived(RequestId(1), Forget((PEER_ADDRESS,))))
        host.happens(CommandReceived(RequestId(2), Connect((target,), replace=False)))
        host.link_down(1)
        assert dialled_in_an_hour(host) >= {target, "10.0.0.11:6783"}


@pytest.mark.parametrize(("after_ms", "responses"), [(1_999, 0), (2_000, 1), (2_001, 1), (60_000, 1)])
def test_forget_responds_after_two_seconds_even_if_its_timer_is_late(after_ms: int, responses: int) -> None:
    host = host_between_two_networks()
    host.hears(1, Digest(host.replica.store.digest.root))
    host.advance(1_000)
    host.fire_timer("mesh/routes")
    assert not of(host.happens(CommandReceived(RequestId(1), Forget((PEER_ADDRESS,)))), Answer)
    host.advance(after_ms)
    assert len(of(host.fire_timer(DECIDE), Answer)) == responses
