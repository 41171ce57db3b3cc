"""A node that joins another cluster starts afresh if it has no pods, and raises an alarm otherwise."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.kubernetes import cluster_change
from adapters.agent.kubernetes.cluster_change import ClusterChange, prepare_node
from adapters.agent.part import StartError
from adapters.agent.storage.journal_file import JournalFile
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options.settings import Settings, parse
from core.effects import Hangup, Persist
from core.facts.keys import node_key, peer_key
from core.facts.types import NodeRecord, PeerRecord, put
from core.health.problems import Problem
from core.types import Ticket
from crdt.fact import Origin
from crdt.stream import Stream
from tests.support.problems import problem_text
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response
from tests.unit.core.playbook import HIGH, ME, Playbook, config, hello, of

OLD, NEW = "old-cluster", "new-cluster"
FORMER_PEER = Origin(HIGH, 7)


class Node:
    """The data directory of a node whose journal belongs to the cluster `OLD`."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.discards = 0
        opened = JournalFile.open(data / JOURNAL_FILE, ME, wall_ms=5_000)
        changes = {
            opened.recovered.origin: put(node_key(), NodeRecord(OLD, "b", "uid", 1)),
            FORMER_PEER: put(peer_key(), PeerRecord("c", "0.6.0", 6783, 0)),
        }
        deltas = tuple(Stream.empty(origin).append([change]).delta(0) for origin, change in changes.items())
        assert opened.file.commit([Persist(Ticket(1), deltas, (), True)]) == [None]
        opened.file.close()

    def discard(self) -> None:
        self.discards += 1
        for file in self.data.glob(f"{JOURNAL_FILE}*"):
            file.unlink()

    async def start(self, server: FakeApiServer, *, has_pods: bool = False) -> Settings:
        context, cluster = {"cluster": "c", "user": "c"}, {"server": server.url}
        entries = {"context": context, "cluster": cluster, "user": {"token": "t"}}
        kubeconfig = {"current-context": "c", **{f"{kind}s": [{"name": "c", kind: entries[kind]}] for kind in entries}}
        (self.data / "kubeconfig").write_text(json.dumps(kubeconfig))
        settings = parse((f"--name={ME}", "--node=b", f"--kubeconfig={self.data / 'kubeconfig'}"), {})
        settings = replace(settings, data=self.data)
        return (await asyncio.to_thread(prepare_node, settings, lambda: has_pods, self.discard))[0]

    async def alarm_in(self, server: FakeApiServer, cluster: str) -> str:
        part = ClusterChange(self.data, server.access, lambda: asyncio.sleep(0, cluster), lambda *_: None)
        await part.run()
        return problem_text(part)


def with_clusters(data: Path, test: Callable[[Node, FakeApiServer, FakeApiServer], Awaitable[None]]) -> None:
    async def run() -> None:
        async with FakeApiServer() as old, FakeApiServer() as new:
            for server, uid in ((old, OLD), (new, NEW)):
                server.lists["namespaces"]["items"] = [{"metadata": {"name": "kube-system", "uid": uid}}]
            await test(Node(data), old, new)

    asyncio.run(run())


@pytest.fixture
def _short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_change, "SAME_SERVER_S", 0.05)
    monkeypatch.setattr(cluster_change, "OTHER_SERVER_S", 0.05)


@pytest.fixture(autouse=True)
def _long_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_change, "SAME_SERVER_S", cluster_change.OTHER_SERVER_S)


@pytest.mark.parametrize("has_saved_identity", [True, False], ids=("saved identity", "journal of 0.6.0"))
def test_without_pods_the_state_of_the_previous_cluster_is_discarded_once(
    tmp_path: Path, has_saved_identity: bool
) -> None:
    async def test(node: Node, old: FakeApiServer, new: FakeApiServer) -> None:
        if has_saved_identity:
            assert (await node.start(old)).config.former_peers == ()
            assert (await node.alarm_in(old, OLD), node.discards) == ("", 0)
        for _ in range(2):
            assert (await node.start(new)).config.former_peers == (FORMER_PEER,)
            assert (await node.alarm_in(new, NEW), node.discards) == ("", 1)

    with_clusters(tmp_path, test)


def test_with_pods_nothing_is_discarded_and_the_alarm_outlasts_restarts(tmp_path: Path) -> None:
    async def test(node: Node, _old: FakeApiServer, new: FakeApiServer) -> None:
        for _ in range(2):
            await node.start(new, has_pods=True)
            assert f"another Kubernetes cluster ({NEW})" in await node.alarm_in(new, NEW)
        assert node.discards == 0

    with_clusters(tmp_path, test)


@pytest.mark.usefixtures("_short_waits")
def test_startup_requires_the_api_server_only_if_the_server_has_changed(tmp_path: Path) -> None:
    async def test(node: Node, old: FakeApiServer, new: FakeApiServer) -> None:
        assert await node.alarm_in(old, OLD) == ""
        for server in (old, new):
            server.overrides.extend([fixed_response(b"{}", 503)] * 100)
        await node.start(old)
        with pytest.raises(StartError, match="may have joined another cluster"):
            await node.start(new)
        assert node.discards == 0

    with_clusters(tmp_path, test)


def test_an_interrupted_discard_is_repeated_and_keeps_the_former_peers(tmp_path: Path) -> None:
    async def test(node: Node, _old: FakeApiServer, new: FakeApiServer) -> None:
        def fail() -> None:
            Node.discard(node)
            raise OSError("interrupted")

        node.discard = fail  # type: ignore[method-assign]
        with pytest.raises(StartError, match="interrupted"):
            await node.start(new)
        del node.discard
        assert (await node.start(new)).config.former_peers == (FORMER_PEER,)
        assert node.discards == 2

    with_clusters(tmp_path, test)


@pytest.mark.parametrize(
    ("incarnation", "target", "is_refused"), [(7, None, True), (8, None, False), (7, "10.0.0.9", False)]
)
def test_former_peer_is_refused_unless_it_has_a_new_incarnation_or_was_dialled(
    incarnation: int, target: str | None, is_refused: bool
) -> None:
    playbook = Playbook(config(former_peers=(FORMER_PEER,)))
    playbook.start()
    playbook.link(1, target=target)
    assert bool(of(playbook.hears(1, hello(HIGH, incarnation=incarnation)), Hangup)) == is_refused
    codes = [line.code for line in playbook.replica.mesh.describe().connections]
    assert (Problem.FORMER_CLUSTER in codes) == is_refused
