"""Tests how a node reads and reports its phase of the migration through the API server."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from adapters.agent.kubernetes.api_client import ApiClient, ApiError
from adapters.agent.kubernetes.api_objects import MIGRATION_LABEL, PENDING
from adapters.agent.migration.kubernetes.cluster import GATEWAY_LABEL, OLD_DAEMON_SET, PEER_LIST, Cluster, Role
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.migration.kubernetes.old_pods import pod


def with_cluster(scenario: Callable[[FakeApiServer, Cluster], Awaitable[None]]) -> None:
    async def test() -> None:
        async with FakeApiServer() as server:
            cluster = Cluster(ApiClient(server.access), "old")
            try:
                await scenario(server, cluster)
            finally:
                await cluster.client.close()

    run(test)


def node(version: int, labels: dict[str, str]) -> dict[str, Any]:
    return {"metadata": {"name": "old", "uid": "u", "resourceVersion": str(version), "labels": labels}}


def test_pending_node_waits_for_its_request() -> None:
    async def scenario(server: FakeApiServer, cluster: Cluster) -> None:
        server.lists["nodes"] = {"metadata": {"resourceVersion": "1"}, "items": [node(1, {MIGRATION_LABEL: PENDING})]}
        waiting = asyncio.create_task(cluster.await_request())
        await server.wait_for_watch("nodes")
        requested = node(2, {MIGRATION_LABEL: "requested", GATEWAY_LABEL: ""})
        server.lists["nodes"]["items"] = [requested]
        await server.send_events("nodes", {"type": "MODIFIED", "object": requested})
        assert await waiting == Role("requested", is_gateway=True)

    with_cluster(scenario)


def test_pod_of_weave_net_no_longer_counts_once_its_deletion_has_begun() -> None:
    async def scenario(server: FakeApiServer, cluster: Cluster) -> None:
        router = pod("router")
        router["metadata"]["labels"] = {"name": OLD_DAEMON_SET}
        server.lists["pods"]["items"] = [pod("web"), router]
        assert await cluster.has_old_pod()
        router["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        assert not await cluster.has_old_pod()

    with_cluster(scenario)


def test_only_this_peer_leaves_weave_nets_list_and_only_once() -> None:
    async def scenario(server: FakeApiServer, cluster: Cluster) -> None:
        peers = json.dumps({"Peers": [{"PeerName": "a"}, {"PeerName": "b"}]})
        server.config_map = {"metadata": {"resourceVersion": "1", "annotations": {PEER_LIST: peers, "other": "kept"}}}
        for _ in range(2):
            await cluster.leave_peer_list("a")
        expected = {PEER_LIST: json.dumps({"Peers": [{"PeerName": "b"}]}), "other": "kept"}
        assert server.config_map == {"metadata": {"resourceVersion": "2", "annotations": expected}}

    with_cluster(scenario)


@pytest.mark.parametrize("peers", ["{", "[]", '{"Peers": [{}]}'])
def test_malformed_peer_list_is_an_api_error(peers: str) -> None:
    async def scenario(server: FakeApiServer, cluster: Cluster) -> None:
        server.config_map = {"metadata": {"annotations": {PEER_LIST: peers}}}
        with pytest.raises(ApiError, match="is malformed"):
            await cluster.leave_peer_list("a")

    with_cluster(scenario)
