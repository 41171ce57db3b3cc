"""Tests that a Kubernetes node connects to the other nodes, and takes over the addresses of deleted ones."""

from dataclasses import replace

import pytest

from core.config import WEAVE_NET, SeedMode
from core.effects import Dial, Effect, EmitLog
from core.events import Allocate, ClusterNode, CommandReceived, Connect, NodesListed, RemovePeers
from core.facts.keys import link_key, node_key, peer_key, takeover_key
from core.facts.types import LinkRecord, NodeRecord, PeerRecord, TakeoverRecord, TargetRecord, put
from core.membership.kubernetes_nodes import CHECK_MS, CUT_OFF_MS, GATHER_MS, GONE_MS, OLD_MS, SHOWN_MAX, TIMER, TURN_MS
from core.protocol.messages import Deltas, Digest
from core.types import PeerName, RequestId
from crdt.fact import Origin
from crdt.stream import Stream
from tests.support.problems import problem_lines
from tests.unit.core.playbook import HIGH, LOW, ME, Playbook, config, of

MINE = ClusterNode("me", "u-me", ("10.0.0.5",))
LEFT = ClusterNode("left", "u-left", ("fd00::1", "10.0.0.1"))
RIGHT = ClusterNode("right", "u-right", ("10.0.0.9",))
LIST = NodesListed("cluster", "me", 10, (LEFT, MINE, RIGHT), is_fresh=True)
WITHOUT_RIGHT = replace(LIST, version=20, nodes=(LEFT, MINE))


class Node(Playbook):
    """A node with one neighbour, LOW, and one unreachable peer, HIGH."""

    def __init__(self, **changes: object) -> None:
        super().__init__(config(is_node=True, **changes))
        self.start()
        self.session(1, LOW, host="10.0.0.1")
        self.receive_node(LOW, "left", put(link_key(ME), LinkRecord("10.0.0.5:6783", False, True, "fastdp")))
        self.receive_node(HIGH, "right")
        self.hears(1, Digest(self.replica.store.digest.root))

    def receive_node(self, peer: PeerName, node: str, *more: object, **changes: object) -> None:
        """Receive a peer's node record."""
        values: dict[str, object] = {"cluster": "cluster", "name": node, "uid": f"u-{node}", "version": 5, **changes}
        record = NodeRecord(**values)  # type: ignore[arg-type]  # checked by the tests that pass them
        stream = self.replica.store.stream(Origin(peer, 1)) or Stream.empty(Origin(peer, 1))
        peer_record = PeerRecord(f"n{peer[-1]}", "1", 6783, 0)
        after = stream.append([put(peer_key(), peer_record), put(node_key(), record), *more])  # type: ignore[list-item]  # as above
        self.hears(1, Deltas((after.delta(stream.head.seq),)))

    def run_timer_after(self, ms: int) -> list[Effect]:
        self.advance(ms)
        return self.fire_timer(TIMER)

    def takeover_targets(self) -> tuple[str, ...]:
        record = self.replica.facts.get(ME, takeover_key(), TakeoverRecord)
        return () if record is None else record.targets


def dialled(effects: list[Effect]) -> list[str]:
    return [dial.target for dial in of(effects, Dial)]


def test_node_dials_all_listed_nodes_and_publishes_its_node_record() -> None:
    host = Playbook(config(is_node=True))
    host.start()
    assert dialled(host.happens(LIST)) == ["10.0.0.1:6783", "10.0.0.9:6783"], "IPv4 addresses are preferred"
    assert not host.replica.mesh.in_sync, "a peer may still respond"
    assert host.replica.facts.get(ME, node_key(), NodeRecord) == NodeRecord("cluster", "me", "u-me", 10)
    ipv6_only = replace(RIGHT, addresses=("fd00::9",))
    assert dialled(host.happens(replace(LIST, nodes=(MINE, ipv6_only)))) == ["[fd00::9]:6783"]


def test_manually_added_target_is_kept_when_its_node_is_deleted() -> None:
    host = Node()
    host.happens(LIST)
    host.happens(CommandReceived(RequestId(1), Connect(("10.0.0.9:6783",), replace=False)))
    host.happens(WITHOUT_RIGHT)
    assert [record.name for _, record in host.replica.facts.of(ME, TargetRecord)] == ["10.0.0.9:6783"]
    assert "10.0.0.9:6783" in host.replica.mesh.describe().targets


def test_node_list_with_an_older_version_is_ignored() -> None:
    host = Node()
    host.happens(LIST)
    assert host.happens(replace(LIST, version=9, nodes=(MINE,))) == []
    assert host.replica.marks["cluster.old-list"] == 1


def test_older_node_list_is_accepted_after_an_api_server_rollback() -> None:
    host = Node()
    host.happens(LIST)
    host.advance(OLD_MS)
    restored = replace(LIST, version=9, nodes=(MINE, replace(RIGHT, addresses=("10.0.0.77",))))
    assert dialled(host.happens(restored)) == ["10.0.0.77:6783"]


def test_unreachable_deleted_node_is_removed_only_after_a_fresh_node_list() -> None:
    host = Node()
    host.happens(WITHOUT_RIGHT)
    host.run_timer_after(GONE_MS)
    assert not host.replica.cluster_nodes.wants_list, "the peer with the lowest name goes first"
    host.run_timer_after(TURN_MS)
    assert host.replica.cluster_nodes.wants_list
    host.happens(replace(WITHOUT_RIGHT, is_fresh=False))
    assert host.takeover_targets() == ()
    host.happens(WITHOUT_RIGHT)
    assert host.takeover_targets() == (HIGH,)


def test_failed_removal_of_a_deleted_node_is_retried_later() -> None:
    host = Node()
    host.happens(WITHOUT_RIGHT)
    host.run_timer_after(GONE_MS + TURN_MS)
    host.happens(WITHOUT_RIGHT)
    host.advance(30_000)
    host.fire_timer("ipam/takeover")
    assert host.takeover_targets() == ()
    host.run_timer_after(CHECK_MS)
    assert not host.replica.cluster_nodes.wants_list
    host.run_timer_after(GONE_MS)
    assert host.replica.cluster_nodes.wants_list


@pytest.mark.parametrize(
    ("node_list", "reason"),
    [
        (LIST, "the node is listed"),
        (replace(WITHOUT_RIGHT, version=4), "the list is older than the node"),
        (replace(WITHOUT_RIGHT, cluster="other"), "the list is from another cluster"),
        (replace(WITHOUT_RIGHT, nodes=(LEFT,)), "a list without this node proves nothing"),
        (replace(WITHOUT_RIGHT, nodes=()), "an empty list proves nothing"),
        (replace(WITHOUT_RIGHT, nodes=(LEFT, MINE, replace(RIGHT, uid="new"))), "the node may have been added again"),
    ],
)
def test_node_is_not_removed_unless_the_list_proves_its_deletion(node_list: NodesListed, reason: str) -> None:
    host = Node()
    for _ in range(3):
        host.happens(node_list)
        host.run_timer_after(GONE_MS + TURN_MS)
    assert not host.replica.cluster_nodes.wants_list, reason
    assert host.takeover_targets() == (), reason


def test_host_replaced_under_the_same_node_name_is_treated_as_deleted() -> None:
    host = Node()
    host.receive_node(PeerName("02:00:00:00:00:08"), "right", uid="new", version=15)
    host.happens(replace(WITHOUT_RIGHT, nodes=(LEFT, MINE, replace(RIGHT, uid="new"))))
    (alarm,) = problem_lines(host.replica.cluster_nodes)
    assert "the nodes of n9 were deleted, but their addresses cannot be reclaimed until n8 responds" in alarm


def test_a_deleted_node_that_can_be_reached_keeps_its_addresses() -> None:
    host = Node()
    host.happens(replace(LIST, nodes=(MINE, RIGHT), version=20))
    host.run_timer_after(GONE_MS)
    host.happens(replace(LIST, nodes=(MINE, RIGHT), version=21))
    assert host.takeover_targets() == ()


def test_host_missing_from_the_node_list_raises_an_alarm() -> None:
    host = Node()
    host.happens(replace(LIST, node="typo"))
    (alarm,) = problem_lines(host.replica.cluster_nodes)
    assert alarm.startswith("the API server lists no node named typo: set HOSTNAME")


def test_ring_is_not_created_until_the_api_server_returns_the_division() -> None:
    host = Node(seed=SeedMode("consensus"))
    nodes, connected = host.replica.cluster_nodes, (LOW, ME)
    host.happens(LIST)
    assert nodes.division() == (), "no allocation has been requested yet"
    host.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    assert nodes.division() == (), "the third node may still connect"
    host.run_timer_after(GATHER_MS)
    assert nodes.division() == connected
    assert host.replica.allocator.ring is None
    assert host.replica.allocator.describe().state.startswith("awaiting the initial division")
    host.happens(replace(LIST, divided_among=(HIGH,)))
    assert nodes.division() == (HIGH,), "the division that was stored first wins"
    assert host.replica.allocator.ring is not None


def test_isolated_node_waits_longer_before_proposing_a_division() -> None:
    host = Playbook(config(is_node=True, seed=SeedMode("consensus")))
    host.start()
    host.happens(LIST)
    host.fire_timer("mesh/alone")
    host.happens(CommandReceived(RequestId(1), Allocate("c1", "")))
    host.advance(GATHER_MS)
    host.fire_timer(TIMER)
    assert host.replica.cluster_nodes.division() == ()
    host.advance(CUT_OFF_MS)
    host.fire_timer(TIMER)
    assert host.replica.cluster_nodes.division() == (ME,)


def test_missing_node_alarm_is_logged_only_once() -> None:
    host = Node()
    host.happens(replace(LIST, node="typo"))
    (alarm,) = problem_lines(host.replica.cluster_nodes)
    assert [note.text for note in of(host.fire_timer(TIMER), EmitLog)] == [alarm]
    assert of(host.fire_timer(TIMER), EmitLog) == []


def test_duplicate_node_address_raises_an_alarm_until_it_is_fixed() -> None:
    host = Node()
    host.happens(replace(LIST, nodes=(LEFT, MINE, replace(RIGHT, addresses=MINE.addresses))))
    (alarm,) = problem_lines(host.replica.cluster_nodes)
    assert "the nodes me, right report the same address, 10.0.0.5" in alarm
    assert "--node-ip" in alarm
    host.happens(LIST)
    assert not problem_lines(host.replica.cluster_nodes)


def test_node_that_rejoins_is_spared_but_can_still_be_removed_by_hand() -> None:
    host = Node(full_mesh_max=1)
    host.happens(WITHOUT_RIGHT)
    host.run_timer_after(GONE_MS + TURN_MS)
    host.happens(WITHOUT_RIGHT)
    assert host.takeover_targets() == (HIGH,)
    host.happens(replace(LIST, version=30))
    assert host.takeover_targets() == ()
    host.happens(CommandReceived(RequestId(1), RemovePeers((HIGH,), False)))
    host.run_timer_after(CHECK_MS)
    assert host.takeover_targets() == (HIGH,)


@pytest.mark.parametrize("count", [SHOWN_MAX, SHOWN_MAX + 2])
def test_problem_names_the_first_nodes_that_the_ranges_of_weave_net_wait_for(count: int) -> None:
    host = Playbook(config(is_node=True, seed=SeedMode("consensus")))
    host.start()
    absent = tuple(ClusterNode(f"node{number}", f"u-{number}", ()) for number in range(count))
    host.happens(replace(LIST, nodes=(MINE, *absent), divided_among=(WEAVE_NET,)))
    host.fire_timer("mesh/alone")
    (problem,) = host.replica.cluster_nodes.problems()
    assert [node.name in str(problem) for node in absent].count(True) == SHOWN_MAX
    assert (" more" in str(problem)) == (count > SHOWN_MAX)
